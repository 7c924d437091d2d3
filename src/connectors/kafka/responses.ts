/**
 * Bounds and parses Kafka's responses. The Kafka library buffers a response of any size, allocates whatever its arrays
 * announce, and misreads tagged fields, which Kafka sends when the leader of a partition has moved.
 */
import { type Connection, type EntryReader, type metadataV12, Reader, ResponseError } from '@platformatic/kafka'
import { BATCH_BYTES_MAX } from './batches.ts'

const FETCH = 1
const METADATA = 3
const SASL_AUTHENTICATE = 36
const SIZE_BYTES = 4
/** Every response starts with a correlation id. */
const RESPONSE_BYTES_MIN = 4
const RESPONSE_BYTES_MAX = 8 << 20
/** Kafka returns the first batch of a fetch whatever its size, so this has space for the largest readable one. */
const FETCH_RESPONSE_BYTES_MAX = BATCH_BYTES_MAX + (2 << 20)
/** The start of a larger fetch response is kept, which has the header of the oversized batch. The rest is discarded. */
const FETCH_HEAD_BYTES = 1 << 20
/** Maximum structures in one response, such as brokers, topics and partitions. */
const ENTRIES_MAX = 100_000
/** Kafka allows 16,384. The iterations run on a shared thread and cannot be cancelled. */
const SCRAM_ITERATIONS_MAX = 1_000_000

export interface FetchResponse {
  errorCode: number
  partitions: FetchedPartition[]
  /** True if the response was too large, and ends within the records of its last partition. */
  isTruncated: boolean
}

export interface FetchedPartition {
  topicId: string
  partition: number
  errorCode: number
  highWatermark: bigint
  abortedTransactions: { producerId: bigint; firstOffset: bigint }[]
  /** The record batches, not yet decoded. The last one may be incomplete. */
  batches: Buffer
}

/** Stands between a connection of the Kafka library and its socket. */
export class ResponseGuard {
  /** The API key of each request that awaits its response. Kafka responds in order. */
  readonly #awaited: number[] = []
  readonly #size = Buffer.alloc(SIZE_BYTES)
  /** The buffer that is being filled: the size field, or the whole response. */
  #target: Buffer = this.#size
  #filled = 0
  #discardBytes = 0

  /** Makes the connection parse its responses with the limits of this file. */
  constructor(connection: Connection) {
    const send = connection.send.bind(connection)
    connection.send = (apiKey, version, createPayload, parse, hasRequestTags, hasResponseTags, callback) => {
      const create: typeof createPayload = () => {
        const payload = createPayload()
        this.#awaited.push(apiKey)
        return payload
      }
      const parseBounded: typeof parse = (correlationId, _apiKey, _version, { buffer }) => {
        if (apiKey === FETCH) return parseFetch(new BoundedReader(buffer)) as never
        if (apiKey === SASL_AUTHENTICATE) checkScramIterations(buffer.toString('latin1'))
        try {
          return parse(correlationId, apiKey, version, new BoundedReader(buffer))
        } catch (error) {
          if (apiKey === METADATA && hasOnlyPartitionErrors(error)) return error.response
          throw error
        }
      }
      send(apiKey, version, create, parseBounded, hasRequestTags, hasResponseTags, callback)
    }
  }

  /** Takes bytes from the socket, and emits each complete response. Throws as soon as one announces an invalid size. */
  push(chunk: Buffer, emit: (response: Buffer) => void): void {
    for (let at = 0; at < chunk.length; ) {
      const discarded = this.#target === this.#size ? Math.min(this.#discardBytes, chunk.length - at) : 0
      this.#discardBytes -= discarded
      const copied = chunk.copy(this.#target, this.#filled, at + discarded)
      at += discarded + copied
      this.#filled += copied
      if (this.#filled < this.#target.length) return
      if (this.#target === this.#size) this.#startResponse(this.#size.readUInt32BE())
      else {
        const response = this.#target
        this.#target = this.#size
        this.#filled = 0
        emit(response)
      }
    }
  }

  #startResponse(announced: number): void {
    const isFetch = this.#awaited.shift() === FETCH
    if (announced < RESPONSE_BYTES_MIN) throw new Error(`it announces only ${announced} bytes`)
    if (!isFetch && announced > RESPONSE_BYTES_MAX) {
      throw new Error(
        `it announces ${announced} bytes, and the limit is ${RESPONSE_BYTES_MAX} (check the tls and sasl options)`,
      )
    }
    const kept = announced > FETCH_RESPONSE_BYTES_MAX ? FETCH_HEAD_BYTES : announced
    this.#discardBytes = announced - kept
    this.#target = Buffer.allocUnsafe(SIZE_BYTES + kept)
    this.#target.writeUInt32BE(kept)
  }
}

class BoundedReader extends Reader {
  #entries = 0

  countEntry(): void {
    if (++this.#entries > ENTRIES_MAX) throw new Error(`the response has more than ${ENTRIES_MAX} entries`)
  }

  override readNullableArray<Entry>(read: EntryReader<Entry>, compact?: boolean, hasTags?: boolean): Entry[] | null {
    const readCounted: EntryReader<Entry> = (reader, index) => {
      const entry = read(reader, index)
      if (typeof entry !== 'number') this.countEntry()
      return entry
    }
    return super.readNullableArray(readCounted, compact, hasTags)
  }

  /** Skips the tagged fields: a count, and then a tag, a size and the bytes of each. */
  override readTaggedFields(): void {
    for (let count = this.readUnsignedVarInt(); count > 0; count--) {
      this.readUnsignedVarInt()
      this.skip(this.readUnsignedVarInt() >>> 0)
    }
  }
}

/**
 * Parses a fetch response of version 13 to 17. The library's parser decodes and decompresses all batches together, and
 * fails the whole response for one of them.
 */
function parseFetch(reader: BoundedReader): FetchResponse {
  const errorCode = reader.skip(4).readInt16() // after the throttle time
  const partitions: FetchedPartition[] = []
  reader.skip(4) // the session id
  for (let topics = reader.readUnsignedVarInt() - 1; topics > 0; topics--) {
    reader.countEntry()
    const topicId = reader.readUUID()
    for (let count = reader.readUnsignedVarInt() - 1; count > 0; count--) {
      reader.countEntry()
      const partition = reader.readInt32()
      const errorCode = reader.readInt16()
      const highWatermark = reader.readInt64()
      reader.skip(16) // the last stable offset and the log start offset
      const abortedTransactions = reader.readArray((r) => ({ producerId: r.readInt64(), firstOffset: r.readInt64() }))
      reader.skip(4) // the preferred read replica
      const size = Math.max(0, reader.readUnsignedVarInt() - 1)
      const batches = reader.buffer.slice(reader.position, reader.position + Math.min(size, reader.remaining))
      partitions.push({ topicId, partition, errorCode, highWatermark, abortedTransactions, batches })
      if (batches.length < size) return { errorCode: 0, partitions, isTruncated: true }
      reader.skip(size).readTaggedFields()
    }
    reader.readTaggedFields()
  }
  return { errorCode, partitions, isTruncated: false }
}

/**
 * True for a metadata response whose topics all exist. The library fails it if one partition has no leader, and its
 * consumer could then not join the group to read the other partitions.
 */
function hasOnlyPartitionErrors(error: unknown): error is ResponseError {
  if (!(error instanceof ResponseError)) return false
  return (error.response as metadataV12.MetadataResponse).topics.every(({ errorCode }) => errorCode === 0)
}

function checkScramIterations(response: string): void {
  if (Number(/,i=(\d+)/.exec(response)?.[1]) > SCRAM_ITERATIONS_MAX) {
    throw new Error(`the server requests more than ${SCRAM_ITERATIONS_MAX} SCRAM iterations`)
  }
}
