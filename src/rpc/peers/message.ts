/**
 * The body of an RPC frame is a sequence of messages, each with this little-endian layout:
 *
 * `type u8 | channel u8 | length u32 | [id u32] | [extra u32] | payload`
 *
 * `id` identifies a call or stream, and `extra` is a number such as a timeout or flow control credit. The type
 * determines whether those two fields are present.
 */
export const TYPE = {
  /** A one-way message, sent by the node that opened the link. */
  send: 1,
  /** A request that expects a response. The header field `extra` holds the time until its deadline, in ms. */
  request: 2,
  answer: 3,
  /** Reports that an RPC request or response stream has failed. The payload is the error. */
  fail: 4,
  /** Cancels the request or stream with the id in the header. */
  cancel: 5,
  /** Opens a response stream. The header field `extra` holds the initial flow control credit in bytes. */
  open: 6,
  chunk: 7,
  /** Grants a stream more flow control credit. The header field `extra` holds the amount in bytes. */
  grant: 8,
  end: 9,
  /**
   * A fragment of an RPC message that is too large for one frame. The header field `extra` holds the size of the whole
   * message, including its header.
   */
  part: 10,
} as const

export type MessageType = (typeof TYPE)[keyof typeof TYPE]

/** The size in bytes of an RPC message's header, indexed by message type. 0 marks an invalid type. */
const HEADER_BYTES: readonly number[] = [0, 6, 14, 10, 10, 10, 14, 10, 14, 10, 10]

/**
 * Maps each RPC message type to the byte offset of the header field `extra`, or to 0 if the type has none. That field
 * holds a number such as a timeout. Its offset is lower in a fragment, which has no `id` field.
 */
const EXTRA_OFFSETS: readonly number[] = [0, 0, 10, 0, 0, 0, 10, 0, 10, 0, 6]

export function headerBytes(type: MessageType): number {
  return HEADER_BYTES[type]!
}

export interface MessageHeader {
  type: MessageType
  channel: number
  length: number
  id: number
  extra: number
}

/** Writes the header of an RPC message at `at`, and returns the offset at which its payload starts. */
export function writeHeader(target: Buffer, at: number, header: MessageHeader): number {
  const { type, length, id, extra } = header
  target[at] = type
  target[at + 1] = header.channel
  target.writeUInt32LE(length, at + 2)
  const size = HEADER_BYTES[type]!
  const extraOffset = EXTRA_OFFSETS[type]!
  if (size > 6 && extraOffset !== 6) target.writeUInt32LE(id, at + 6)
  if (extraOffset !== 0) target.writeUInt32LE(extra, at + extraOffset)
  return at + size
}

/** Iterates over the messages of a frame's body. It is reused, and allocates only the payload view for each message. */
export class BodyReader {
  type: MessageType = TYPE.send
  channel = 0
  id = 0
  extra = 0
  /** The payload of the RPC message that was just read, as a view into the frame's body. */
  payload: Buffer = EMPTY
  /** Size in bytes of the RPC message that was just read, including its header. */
  size = 0
  #body: Buffer = EMPTY
  #at = 0

  start(body: Buffer): void {
    this.#body = body
    this.#at = 0
  }

  /**
   * Advances to the next RPC message in the frame. Returns false at the end, and null if the rest of the frame's body
   * is malformed.
   */
  next(): boolean | null {
    const body = this.#body
    const at = this.#at
    if (at >= body.length) return false
    const type = body[at]!
    const header = HEADER_BYTES[type] ?? 0
    if (header === 0 || at + header > body.length) return null
    const length = readUInt32(body, at + 2)
    this.size = header + length
    if (at + this.size > body.length) return null
    const extraOffset = EXTRA_OFFSETS[type]!
    this.type = type as MessageType
    this.channel = body[at + 1]!
    this.id = header > 6 && extraOffset !== 6 ? readUInt32(body, at + 6) : 0
    this.extra = extraOffset === 0 ? 0 : readUInt32(body, at + extraOffset)
    this.payload = body.subarray(at + header, at + this.size)
    this.#at = at + this.size
    return true
  }
}

const EMPTY = Buffer.alloc(0)

function readUInt32(source: Buffer, at: number): number {
  return (source[at]! | (source[at + 1]! << 8) | (source[at + 2]! << 16) | (source[at + 3]! << 24)) >>> 0
}

/** Reassembles a large message from its fragments, which arrive consecutively. */
export class Assembler {
  readonly #bytesMax: number
  #whole: Buffer | null = null
  #filled = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /**
   * Adds a fragment. Returns the message once it is complete, null until then, and `violation` for inconsistent
   * fragments.
   */
  add(total: number, part: Buffer): Buffer | null | 'violation' {
    this.#whole ??= total > this.#bytesMax ? null : Buffer.allocUnsafeSlow(total)
    const whole = this.#whole
    if (whole === null || whole.length !== total || part.length === 0 || this.#filled + part.length > total) {
      this.clear()
      return 'violation'
    }
    part.copy(whole, this.#filled)
    this.#filled += part.length
    if (this.#filled < total) return null
    this.clear()
    return whole
  }

  /**
   * Adds the message fragment that `reader` has just read. Once all fragments have arrived, returns a reader for the
   * reassembled RPC message.
   */
  addPart(reader: BodyReader): BodyReader | null | 'violation' {
    const whole = this.add(reader.extra, reader.payload)
    if (whole === null || whole === 'violation') return whole
    const inner = new BodyReader()
    inner.start(whole)
    return inner.next() === true && inner.type !== TYPE.part ? inner : 'violation'
  }

  clear(): void {
    this.#whole = null
    this.#filled = 0
  }
}
