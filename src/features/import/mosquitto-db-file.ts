/**
 * Reads mosquitto's persistence file `mosquitto.db`, versions 5 and 6 (mosquitto 1.6 to 2.x).
 *
 * The file is a sequence of chunks, and each numbered row below is the body of one chunk type. Where a name appears
 * twice in a row, the integer is the length of the bytes that follow later. A bare number is a size in bytes.
 *
 * ```
 * file          magic 15 | unused u32 | version u32 | chunk ...
 * chunk         type u32 | length u32 | body
 * 2 message     id u64 | expires i64 | payload u32 | packet id u16 | publisher u16 | user u16 | topic u16 | port u16 |
 *               qos u8 | retain u8 | publisher | user | topic | payload | properties
 * 3 queue entry message id u64 | packet id u16 | client u16 | qos u8 | state u8 | retain << 4 + dup u8 | direction u8 |
 *               client | properties
 * 4 retained    message id u64
 * 5 subscription  identifier u32 | client u16 | filter u16 | qos u8 | options u8 | padding 2 | client | filter
 * 6 client      expires i64 | interval u32 | last packet id u16 | client u16 |
 *               (version 6: port u16 | user u16 | padding 0 or 4) | client | user
 * ```
 *
 * 64-bit fields have the byte order of the machine, which is assumed to be little endian. The others are big endian.
 * The format has no checksum and no end marker, so a file that is cut between two chunks looks complete.
 */
import { BrokerError } from '../../base/errors.ts'
import { NO_BYTES, type QoS } from '../../domain/message.ts'
import { ByteReader } from '../../mqtt/codec/byte-reader.ts'
import { PACKET } from '../../mqtt/codec/packet-type.ts'
import { readProperties } from '../../mqtt/codec/properties.ts'
import { stripProperties } from '../../mqtt/codec/property-bytes.ts'
import { decodeUtf8 } from '../../mqtt/codec/utf8.ts'
import { readVarint, varintSize } from '../../mqtt/codec/varint.ts'
import { ChunkList, KeyTable, NONE } from './mosquitto-db-index.ts'

const MAGIC = Buffer.from('\x00\xb5\x00mosquitto db', 'latin1')
const FILE_HEADER_BYTES = MAGIC.length + 8
const CHUNK_HEADER_BYTES = 8
const CHUNK = { config: 1, message: 2, entry: 3, retained: 4, subscription: 5, client: 6 } as const
/**
 * Maximum size of a chunk in `mosquitto.db`. It allows for the largest MQTT packet, plus the publisher and user names
 * that are stored with a message.
 */
const CHUNK_BYTES_MAX = 257 * 1024 * 1024
/** Maximum number of records in a `mosquitto.db` file. It bounds the memory of the index. */
const CHUNKS_MAX = 16_000_000
/** Maximum size of a chunk other than a message. It has at most two strings of 64 KiB, and subscription identifiers. */
const SMALL_CHUNK_BYTES_MAX = 256 * 1024
/**
 * Maximum size of the payload and properties of an imported message. It is small enough that the message's whole record
 * fits into one block of a backup.
 */
const MESSAGE_BYTES_MAX = 16 * 1024 * 1024
/**
 * The latest plausible timestamp, in seconds since 1970. A higher value means that the file is damaged or was written
 * on a big-endian machine.
 */
const TIME_MAX = 2n ** 40n
const STATE = { awaitsPuback: 3, awaitsPubrec: 5, resendsPubrel: 6, awaitsPubrel: 7, awaitsPubcomp: 9 } as const

/** Random access to a `mosquitto.db` file. The caller must not read beyond `size`, and may keep the returned bytes. */
export interface ByteSource {
  readonly size: number
  read(offset: number, length: number): Buffer
}

export interface DbMessage {
  topic: string
  payload: Uint8Array
  qos: QoS
  retain: boolean
  properties: Uint8Array
  publisher: string
  /** When the message expires, as Unix time in seconds. 0 if it never does. */
  expiresAt: number
  /** True if the message exceeds 16 MiB. Its properties are then not read. */
  isTooLarge: boolean
}

export interface DbEntry {
  messageId: bigint
  packetId: number
  qos: QoS
  retain: boolean
  subscriptionIds: number[]
  /**
   * The delivery state of a message in a mosquitto client's queue.
   * - To the client: `queued`, `sent`, or `released` (the client has sent PUBREC).
   * - From the client, at QoS 2: `unacknowledged` (mosquitto has not sent PUBREC) or `received` (it awaits PUBREL).
   */
  stage: 'queued' | 'sent' | 'released' | 'received' | 'unacknowledged'
}

export interface DbSubscription {
  filter: string
  qos: QoS
  noLocal: boolean
  retainAsPublished: boolean
  subscriptionId: number
}

export interface DbClient {
  clientId: string
  user: string
  expirySeconds: number
  /**
   * When the session expires, as Unix time in seconds. 0 if it never expires, or if the client was connected when the
   * file was saved.
   */
  expiresAt: number
  subscriptions: Iterable<DbSubscription>
  entries: Iterable<DbEntry>
}

/** The clients of a `mosquitto.db`. Their subscriptions and entries are read from the file on each iteration. */
export interface DbClients {
  has(clientId: string): boolean
  /** Loads a client with its queue into memory. From then on, `values` yields that object. */
  get(clientId: string): (DbClient & { entries: DbEntry[] }) | undefined
  /** Yields the clients in the order of the file. */
  values(): Iterable<DbClient>
}

/** An index of a `mosquitto.db` file. All content stays on disk until it is read, so the heap does not grow with it. */
export class MosquittoDb {
  readonly clients: DbClients = {
    has: (clientId) => this.#clientsById.get(clientId) !== NONE,
    get: (clientId) => this.#load(clientId),
    values: () => this.#clients(),
  }
  /** The ids of the retained messages. */
  readonly retained: Iterable<bigint> = { [Symbol.iterator]: () => this.#retained() }
  /**
   * The number of records (chunks) of `mosquitto.db` that were skipped, because they have an unknown type or refer to a
   * client that the file does not contain.
   */
  ignoredChunks = 0
  /** False if no queue holds a QoS 2 publish that awaits its PUBREL. */
  hasReceived = false
  readonly #messages = new ChunkList()
  readonly #messagesById = new KeyTable((chunk) => this.#idAt(this.#messages.offsetOf(chunk)))
  /** The clients. Each owns its subscriptions and queue entries. */
  readonly #sessions = new ChunkList()
  readonly #clientsById = new KeyTable((chunk) => this.#clientAt(chunk).clientId)
  /** Two lists in the order of the file: the clients' numbers in `#sessions`, and the retained chunks' offsets. */
  readonly #order = new ChunkList()
  readonly #allClients = this.#order.add(0)
  readonly #allRetained = this.#order.add(0)
  readonly #loaded = new Map<string, DbClient & { entries: DbEntry[] }>()
  /** The client that was looked up last. mosquitto writes a queue directly after its client. */
  #recent = { clientId: '', chunk: NONE }
  readonly #source: ByteSource
  readonly #name: string
  readonly #version: number

  /** Checks and indexes the whole file. Throws INVALID_ARGUMENT with the cause if it is not valid. */
  constructor(source: ByteSource, name: string) {
    this.#source = source
    this.#name = name
    this.#version = this.#readVersion()
    this.#checkCount()
    for (let offset = FILE_HEADER_BYTES; offset < source.size;) {
      const chunk = this.#chunkAt(offset)
      this.#index(chunk)
      offset += CHUNK_HEADER_BYTES + chunk.body.length
    }
  }

  /** Returns a stored message, or null if the file lacks it. mosquitto omits some `$SYS` messages. */
  message(id: bigint): DbMessage | null {
    const chunk = this.#messagesById.get(String(id))
    return chunk === NONE ? null : readMessage(this.#chunkAt(this.#messages.offsetOf(chunk)))
  }

  *#clients(): Generator<DbClient> {
    for (const chunk of this.#order.ownedBy(this.#allClients)) {
      const client = this.#clientAt(chunk)
      yield this.#loaded.get(client.clientId) ?? client
    }
  }

  *#retained(): Generator<bigint> {
    for (const offset of this.#order.ownedBy(this.#allRetained)) yield this.#chunkAt(offset).body.readBigUInt64LE(0)
  }

  #load(clientId: string): (DbClient & { entries: DbEntry[] }) | undefined {
    const chunk = this.#clientsById.get(clientId)
    if (chunk !== NONE && !this.#loaded.has(clientId)) {
      const client = this.#clientAt(chunk)
      this.#loaded.set(clientId, { ...client, entries: [...client.entries] })
    }
    return this.#loaded.get(clientId)
  }

  #clientAt(chunk: number): DbClient {
    const client = readClient(this.#chunkAt(this.#sessions.offsetOf(chunk)), this.#version)
    const { clientId, user, expirySeconds, expiresAt } = client
    const subscriptions = new Rereadable(() => this.#owned(chunk, CHUNK.subscription, readSubscription))
    const entries = new Rereadable(() => this.#owned(chunk, CHUNK.entry, readEntry))
    return { clientId, user, expirySeconds, expiresAt, subscriptions, entries }
  }

  *#owned<Item>(client: number, type: number, read: (chunk: Chunk) => [string, Item]): Generator<Item> {
    for (const offset of this.#sessions.ownedBy(client)) {
      const chunk = this.#chunkAt(offset)
      if (chunk.type === type) yield read(chunk)[1]
    }
  }

  #idAt(offset: number): string {
    return String(this.#source.read(offset + CHUNK_HEADER_BYTES, 8).readBigUInt64LE(0))
  }

  /** Counts the chunks from their headers alone, so that a file with too many is refused before it is indexed. */
  #checkCount(): void {
    const { size } = this.#source
    for (let offset = FILE_HEADER_BYTES, count = 1; offset + CHUNK_HEADER_BYTES <= size; count++) {
      if (count > CHUNKS_MAX) throw unreadable(this.#name, `it has more than ${CHUNKS_MAX} records`)
      offset += CHUNK_HEADER_BYTES + this.#source.read(offset, CHUNK_HEADER_BYTES).readUInt32BE(4)
    }
  }

  #readVersion(): number {
    const header = this.#source.read(0, Math.min(FILE_HEADER_BYTES, this.#source.size))
    if (header.length < FILE_HEADER_BYTES || !header.subarray(0, MAGIC.length).equals(MAGIC)) {
      throw unreadable(this.#name, 'it is not a mosquitto persistence file')
    }
    const version = header.readUInt32BE(MAGIC.length + 4)
    if (version === 5 || version === 6) return version
    const advice = version < 5 ? '; start and stop mosquitto 2.0 with it once to upgrade it' : ''
    throw unreadable(this.#name, `it has format version ${version}, and only 5 and 6 are supported${advice}`)
  }

  #chunkAt(offset: number): Chunk {
    const left = this.#source.size - offset - CHUNK_HEADER_BYTES
    const header = left < 0 ? null : this.#source.read(offset, CHUNK_HEADER_BYTES)
    const length = header?.readUInt32BE(4) ?? 0
    if (length > CHUNK_BYTES_MAX) throw unreadable(this.#name, `the record at byte ${offset} has an invalid length`)
    if (header === null || length > left)
      throw unreadable(this.#name, `it is truncated in the record at byte ${offset}`)
    const body = this.#source.read(offset + CHUNK_HEADER_BYTES, length)
    return new Chunk(header.readUInt32BE(0), body, offset, this.#name)
  }

  #index(chunk: Chunk): void {
    const isSmall = chunk.type === CHUNK.entry || chunk.type === CHUNK.subscription
    if (isSmall && chunk.body.length > SMALL_CHUNK_BYTES_MAX) throw chunk.damaged('an invalid length')
    switch (chunk.type) {
      case CHUNK.config:
        if (chunk.take(10)[9] !== 8) throw chunk.damaged('message ids that are not 64 bits wide')
        return
      case CHUNK.message:
        readMessage(chunk)
        return void this.#messagesById.set(String(chunk.body.readBigUInt64LE(0)), this.#messages.add(chunk.offset))
      case CHUNK.retained:
        chunk.take(8)
        return this.#order.append(this.#allRetained, chunk.offset)
      case CHUNK.client: {
        const { clientId } = readClient(chunk, this.#version)
        this.#recent = { clientId, chunk: this.#sessions.add(chunk.offset) }
        if (this.#clientsById.set(clientId, this.#recent.chunk) !== NONE) throw chunk.damaged('a duplicate client id')
        return this.#order.append(this.#allClients, this.#recent.chunk)
      }
      case CHUNK.entry: {
        const [clientId, { stage }] = readEntry(chunk)
        this.hasReceived ||= stage === 'received'
        return this.#addToClient(clientId, chunk)
      }
      case CHUNK.subscription:
        return this.#addToClient(readSubscription(chunk)[0], chunk)
      default:
        this.ignoredChunks++
    }
  }

  #addToClient(clientId: string, { offset }: Chunk): void {
    if (this.#recent.clientId !== clientId) this.#recent = { clientId, chunk: this.#clientsById.get(clientId) }
    if (this.#recent.chunk === NONE) this.ignoredChunks++
    else this.#sessions.append(this.#recent.chunk, offset)
  }
}

/** An iterable that starts a new iterator for each loop. */
class Rereadable<Item> implements Iterable<Item> {
  readonly #open: () => Iterator<Item>

  constructor(open: () => Iterator<Item>) {
    this.#open = open
  }

  [Symbol.iterator](): Iterator<Item> {
    return this.#open()
  }
}

function readMessage(chunk: Chunk): DbMessage {
  const fixed = chunk.take(32)
  const publisher = chunk.text(fixed.readUInt16BE(22))
  chunk.take(fixed.readUInt16BE(24))
  const topic = chunk.text(fixed.readUInt16BE(26))
  const isTooLarge = chunk.left > MESSAGE_BYTES_MAX
  const payload = chunk.take(fixed.readUInt32BE(16))
  const properties = isTooLarge ? NO_BYTES : chunk.properties().forwarded
  const expiresAt = chunk.time(fixed, 8)
  const qos = chunk.qos(fixed[30]!)
  return { topic, payload, qos, retain: fixed[31] !== 0, properties, publisher, expiresAt, isTooLarge }
}

function readEntry(chunk: Chunk): [clientId: string, entry: DbEntry] {
  const fixed = chunk.take(16)
  const clientId = chunk.text(fixed.readUInt16BE(10))
  const entry = {
    messageId: fixed.readBigUInt64LE(0),
    packetId: fixed.readUInt16BE(8),
    qos: chunk.qos(fixed[12]!),
    retain: fixed[14]! >> 4 !== 0,
    subscriptionIds: chunk.properties().subscriptionIds,
    stage: stageOf(fixed[13]!, (fixed[14]! & 0x0f) !== 0, fixed[15] === 0),
  }
  return [clientId, entry]
}

function stageOf(state: number, dup: boolean, isInbound: boolean): DbEntry['stage'] {
  if (isInbound) return state === STATE.awaitsPubrel ? 'received' : 'unacknowledged'
  if (state === STATE.resendsPubrel || state === STATE.awaitsPubcomp) return 'released'
  return dup || state === STATE.awaitsPuback || state === STATE.awaitsPubrec ? 'sent' : 'queued'
}

function readSubscription(chunk: Chunk): [clientId: string, subscription: DbSubscription] {
  const fixed = chunk.take(12)
  const clientId = chunk.text(fixed.readUInt16BE(4))
  const subscription = {
    filter: chunk.text(fixed.readUInt16BE(6)),
    qos: chunk.qos(fixed[8]!),
    noLocal: (fixed[9]! & 0x04) !== 0,
    retainAsPublished: (fixed[9]! & 0x08) !== 0,
    subscriptionId: fixed.readUInt32BE(0),
  }
  return [clientId, subscription]
}

function readClient(chunk: Chunk, version: number): Omit<DbClient, 'subscriptions' | 'entries'> {
  const fixed = chunk.take(version === 5 ? 16 : 20)
  const idBytes = fixed.readUInt16BE(14)
  const userBytes = version === 5 ? 0 : fixed.readUInt16BE(18)
  const padding = chunk.body.length - fixed.length - idBytes - userBytes
  if (padding !== 0 && padding !== 4) throw chunk.damaged('an invalid length')
  chunk.take(padding)
  return {
    clientId: chunk.text(idBytes),
    // mosquitto 2.0.11 has a bug: for an anonymous client it saves the previous client's user name, often followed by
    // garbage. The garbage contains U+0000, so such a name fails to decode and is treated as empty.
    user: decodeUtf8(chunk.take(userBytes), 0, userBytes) ?? '',
    expirySeconds: fixed.readUInt32BE(8),
    expiresAt: chunk.time(fixed, 0),
  }
}

/** Reads the fields of one chunk in order, and throws if one is invalid or exceeds the chunk. */
class Chunk {
  readonly type: number
  readonly body: Buffer
  readonly offset: number
  readonly #file: string
  #at = 0

  constructor(type: number, body: Buffer, offset: number, file: string) {
    this.type = type
    this.body = body
    this.offset = offset
    this.#file = file
  }

  get left(): number {
    return this.body.length - this.#at
  }

  take(length: number): Buffer {
    if (this.#at + length > this.body.length) throw this.damaged('an invalid length')
    this.#at += length
    return this.body.subarray(this.#at - length, this.#at)
  }

  text(length: number): string {
    const text = decodeUtf8(this.take(length), 0, length)
    if (text === null) throw this.damaged('text that is not valid UTF-8')
    return text
  }

  qos(value: number): QoS {
    if (value > 2) throw this.damaged('an invalid QoS')
    return value as QoS
  }

  time(fixed: Buffer, at: number): number {
    const seconds = fixed.readBigUInt64LE(at)
    if (seconds > TIME_MAX) throw this.damaged('an invalid time, or was written by a big-endian machine')
    return Number(seconds)
  }

  /**
   * Reads the MQTT 5 properties at the end of this chunk of `mosquitto.db`. In the result, `forwarded` holds the
   * properties that are passed on to subscribers, still encoded.
   */
  properties(): { forwarded: Uint8Array; subscriptionIds: number[] } {
    const { body } = this
    if (this.#at === body.length) return { forwarded: NO_BYTES, subscriptionIds: [] }
    const reader = new ByteReader(body, this.#at, body.length)
    const values = readProperties<{ subscriptionIdentifiers?: number[] }>(reader, PACKET.PUBLISH)
    if (reader.failure !== 0) throw this.damaged('invalid MQTT properties')
    const length = readVarint(body, this.#at, body.length)
    const start = this.#at + varintSize(length)
    return {
      forwarded: stripProperties(body, start, start + length),
      subscriptionIds: values.subscriptionIdentifiers ?? [],
    }
  }

  damaged(problem: string): BrokerError {
    return unreadable(this.#file, `the record at byte ${this.offset} has ${problem}`)
  }
}

export function unreadable(file: string, problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot read "${file}": ${problem}`)
}
