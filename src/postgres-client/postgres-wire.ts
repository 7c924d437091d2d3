/**
 * Frames, bounds and checks PostgreSQL's messages before `pg` parses them. Its parser runs in a socket handler, where it
 * throws on an authentication method that it does not know, buffers a message of any size, and loops endlessly on an
 * error message without a terminator.
 *
 *     type u8 | length u32, which includes itself | body
 */
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import type { Client } from 'pg'
import { errorMessage } from '../base/errors.ts'
import { InvalidPluginResponse } from '../base/net/invalid-response.ts'

const HEADER_BYTES = 5
const RESPONSE_BYTES_MAX = 8 << 20
const RESPONSE_MESSAGES_MAX = 100_000
/** Errors and notices may quote whole rows, and a trigger may raise a notice for each. Little of them is kept. */
const REPORT_BYTES_MAX = 2 ** 30
const REPORTS_MAX = 1_000_000
const ERROR_FIELD_BYTES_MAX = 8192
/** The protocol defines 18 fields. */
const ERROR_FIELDS_MAX = 32
const AUTHENTICATION_BYTES_MAX = 4096
/** PostgreSQL's own limit for a result. */
const COLUMNS_MAX = 1664
/** The size of a column's description after its name. It ends with the format. */
const COLUMN_BYTES = 18
/** The types of message that a server sends to a client that uses neither COPY nor a row limit. */
const TYPES = '123ACDEIKNRSTZnt'
const NUL = Buffer.of(0)
const BYTEA = 17
/** `date`, `timestamp` and `timestamptz`. */
const DATE_TYPES = [1082, 1114, 1184]
const DATE_LENGTH_MAX = 64
/** The arrays of `bytea` and of the date types. */
const UNDECODED_TYPES = [1001, 1182, 1115, 1185]

/** The position in a login of each supported authentication request: a password or SASL, SASL's next steps, and success. */
const LOGIN_STEPS: Readonly<Record<number, number>> = { 3: 1, 5: 1, 10: 1, 11: 2, 12: 3, 0: 4 }
const UNSUPPORTED_METHODS: Readonly<Record<number, string>> = {
  2: 'Kerberos V5 (krb5)',
  6: 'SCM credential',
  7: 'GSSAPI (gss)',
  9: 'SSPI (sspi)',
}

/** Call this before `client.connect`. An invalid response then closes the connection, and rejects the pending calls. */
export function guardPostgres(client: Client): void {
  // `pg` calls this method with the plain socket, or with the TLS socket once it has one.
  const connection = client.connection as Client['connection'] & { attachListeners(stream: EventEmitter): void }
  const attachParser = connection.attachListeners.bind(connection)
  connection.attachListeners = (socket: Socket) => {
    const parser = new EventEmitter()
    attachParser(parser)
    const reader = new MessageReader((message) => parser.emit('data', message))
    let sentBytes = 0
    socket.on('data', (chunk: Buffer) => {
      if (socket.destroyed) return
      if (socket.bytesWritten !== sentBytes) reader.startResponse()
      sentBytes = socket.bytesWritten
      try {
        reader.push(chunk)
      } catch (error) {
        const isDescribed = error instanceof ProtocolError || error instanceof InvalidPluginResponse
        socket.destroy(isDescribed ? error : invalid(errorMessage(error)))
      }
    })
  }
  guardDecoders(client)
}

/** The library's decoder of `bytea` loops endlessly on a stray backslash, and that of dates takes quadratic time. */
function guardDecoders(client: Client): void {
  const guard = (type: number, isSafe: (text: string) => boolean): void => {
    const decode = client.getTypeParser(type)
    client.setTypeParser(type, (text: string) => {
      if (!isSafe(text)) throw invalid(`a value of type ${type} is malformed`)
      return decode(text)
    })
  }
  guard(BYTEA, (text) => text.startsWith('\\x') || !text.replaceAll(/\\(\\|[0-7]{3})/g, '').includes('\\'))
  for (const type of DATE_TYPES) guard(type, (text) => text.length <= DATE_LENGTH_MAX)
  for (const type of UNDECODED_TYPES) client.setTypeParser(type, String)
}

class ProtocolError extends Error {}

/** Splits the bytes from a server into messages, and emits those that are safe to parse. Notices are dropped. */
class MessageReader {
  readonly #emit: (message: Buffer) => void
  readonly #header = Buffer.alloc(HEADER_BYTES)
  #type = ''
  /** The size of the current message, and how much of it has arrived. Both include the header. */
  #size = HEADER_BYTES
  #received = 0
  /** Where the body goes: into the whole message, into the fields of an error, or nowhere. */
  #target: Buffer | ErrorFields | null = null
  #used = { bytes: 0, messages: 0, reportBytes: 0, reports: 0 }
  #loginStep = 0
  #columns = -1

  constructor(emit: (message: Buffer) => void) {
    this.#emit = emit
  }

  /** Resets the limits. They apply to all that the server sends between two requests. */
  startResponse(): void {
    this.#used = { bytes: 0, messages: 0, reportBytes: 0, reports: 0 }
  }

  /** Throws as soon as a message is invalid or announces too much. */
  push(chunk: Buffer): void {
    for (let at = 0; at < chunk.length;) {
      const end = Math.min(chunk.length, at + this.#size - this.#received)
      const isHeader = this.#received < HEADER_BYTES
      const target = isHeader ? this.#header : this.#target
      if (target instanceof ErrorFields) target.push(chunk.subarray(at, end))
      else if (target !== null) chunk.copy(target, this.#received, at, end)
      this.#received += end - at
      at = end
      if (isHeader && this.#received === HEADER_BYTES) this.#startMessage()
      if (this.#received === this.#size) this.#endMessage()
    }
  }

  #startMessage(): void {
    const type = String.fromCharCode(this.#header[0]!)
    const size = 1 + this.#header.readUInt32BE(1)
    if (!TYPES.includes(type) || size < HEADER_BYTES) {
      throw invalid(
        `unexpected message type 0x${this.#header.toString('hex', 0, 1)} or length; is this a PostgreSQL port?`,
      )
    }
    if (type === 'R' && size > AUTHENTICATION_BYTES_MAX) {
      throw invalid(`an authentication request has more than ${AUTHENTICATION_BYTES_MAX} bytes`)
    }
    this.#type = type
    this.#size = size
    if (type === 'E' || type === 'N') {
      const used = this.#used
      if (++used.reports > REPORTS_MAX) throw tooLarge(`${REPORTS_MAX} errors and notices`)
      if ((used.reportBytes += size) > REPORT_BYTES_MAX)
        throw tooLarge(`${REPORT_BYTES_MAX} bytes of errors and notices`)
      this.#target = type === 'E' ? new ErrorFields() : null
    } else {
      this.#count(size)
      this.#target = Buffer.allocUnsafe(size)
      this.#header.copy(this.#target)
    }
  }

  #count(bytes: number): void {
    if (++this.#used.messages > RESPONSE_MESSAGES_MAX)
      throw tooLarge(`${RESPONSE_MESSAGES_MAX} rows and other messages`)
    if ((this.#used.bytes += bytes) > RESPONSE_BYTES_MAX) throw tooLarge(`${RESPONSE_BYTES_MAX} bytes`)
  }

  #endMessage(): void {
    const target = this.#target
    this.#target = null
    this.#size = HEADER_BYTES
    this.#received = 0
    if (target === null) return
    const message = target instanceof ErrorFields ? target.message() : target
    if (this.#type === 'E') this.#count(message.length)
    else if (this.#type === 'R') this.#checkAuthentication(message.readInt32BE(HEADER_BYTES))
    else if (this.#type === 'Z') this.#loginStep = LOGIN_STEPS[0]!
    else if (this.#type === 'D') checkRow(message, this.#columns)
    else if (this.#type === 'T') this.#columns = countColumns(message)
    this.#emit(message)
  }

  /** Each step may come once, because a SCRAM challenge occupies a shared thread and cannot be cancelled. */
  #checkAuthentication(code: number): void {
    const step = LOGIN_STEPS[code]
    if (step === undefined) {
      const method = UNSUPPORTED_METHODS[code] ?? `an unknown kind (${code}) of`
      const advice = 'use scram-sha-256, md5, password or cert for this user in pg_hba.conf'
      throw new ProtocolError(`the server requires ${method} authentication, which is not supported; ${advice}`)
    }
    if (step <= this.#loginStep) throw invalid('an authentication request is repeated or out of order')
    this.#loginStep = step
  }
}

/**
 * Collects an ErrorResponse, and truncates its long fields. Refusing a long one would block a connector on the row that
 * the error quotes. The body is a list of `code u8 | text | 0`, followed by a 0.
 */
class ErrorFields {
  readonly #parts: Buffer[] = []
  #fields = 0
  #fieldBytes = 0
  #isComplete = false

  push(bytes: Buffer): void {
    for (let at = 0; at < bytes.length;) {
      if (this.#isComplete || this.#fields > ERROR_FIELDS_MAX) throw invalid('an error message is malformed')
      const terminator = bytes.indexOf(0, at)
      const end = terminator < 0 ? bytes.length : terminator
      const keptBytes = Math.min(end - at, ERROR_FIELD_BYTES_MAX - this.#fieldBytes)
      if (keptBytes > 0) this.#parts.push(Buffer.from(bytes.subarray(at, at + keptBytes)))
      this.#fieldBytes += keptBytes
      if (terminator < 0) return
      this.#parts.push(NUL)
      this.#isComplete = this.#fieldBytes === 0
      this.#fields++
      this.#fieldBytes = 0
      at = terminator + 1
    }
  }

  message(): Buffer {
    if (!this.#isComplete) throw invalid('an error message is malformed')
    const message = Buffer.concat([Buffer.alloc(HEADER_BYTES, 'E'), ...this.#parts])
    message.writeUInt32BE(message.length - 1, 1)
    return message
  }
}

/** Checks a RowDescription. The client never requests the binary format, whose decoders trust the counts in a value. */
function countColumns(message: Buffer): number {
  const columns = message.readUInt16BE(HEADER_BYTES)
  if (columns > COLUMNS_MAX) throw invalid(`a result has more than ${COLUMNS_MAX} columns`)
  for (let column = 0, at = HEADER_BYTES + 2; column < columns; column++) {
    const nameEnd = message.indexOf(0, at)
    at = nameEnd + 1 + COLUMN_BYTES
    if (nameEnd < 0 || message.readInt16BE(at - 2) !== 0) throw invalid('a column is malformed or not in text format')
  }
  return columns
}

/** A negative length would make `pg` read the same bytes for many values, and each row gets a property for every column. */
function checkRow(message: Buffer, columns: number): void {
  if (message.readUInt16BE(HEADER_BYTES) !== columns) throw invalid('a row does not match its description')
  let at = HEADER_BYTES + 2
  for (let column = 0; column < columns; column++) {
    const length = message.readInt32BE(at)
    if (length < -1) throw invalid('a row is malformed')
    at += 4 + Math.max(0, length)
  }
  if (at !== message.length) throw invalid('a row is malformed')
}

function invalid(problem: string): Error {
  return new ProtocolError(`invalid response from PostgreSQL: ${problem}`)
}

/** One user's rows may be the cause, so this must not count as an outage of the database. */
function tooLarge(limit: string): Error {
  return new InvalidPluginResponse(`the response from PostgreSQL has more than ${limit}`)
}
