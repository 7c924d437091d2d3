/**
 * Bounds and parses Kafka's responses. The Kafka library buffers a response of any size, allocates whatever its arrays
 * announce, and follows a negative length backwards.
 */
import {
  type Connection,
  type EntryReader,
  protocolAPIsById,
  Reader,
  ResponseError,
  saslScramSha,
} from '@platformatic/kafka'
import type {
  apiVersionsV3,
  joinGroupV9,
  metadataV12,
  produceV9,
  saslAuthenticateV2,
  syncGroupV5,
} from '@platformatic/kafka/apis'
import { BATCH_BYTES_MAX } from './batches.ts'

const PRODUCE = 0
const FETCH = 1
const METADATA = 3
const JOIN_GROUP = 11
const SYNC_GROUP = 14
const API_VERSIONS = 18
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
/** Each broker may take several sockets. */
export const BROKERS_MAX = 1000
/** Kafka allows 16,384. The iterations run on a shared thread and cannot be cancelled. */
const SCRAM_ITERATIONS_MAX = 1_000_000
/** The library parses a SCRAM message in quadratic time. */
const SASL_BYTES_MAX = 4096
/** The library authenticates again before a session ends. Its timer fires immediately if the delay exceeds 31 bits. */
const SESSION_MS_MIN = 1000n
const SESSION_MS_MAX = 2n ** 31n - 1n

export interface FetchResponse {
  throttleTimeMs: number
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
  /** Why a response could not be parsed. */
  #problem: unknown = null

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
        try {
          const reader = new BoundedReader(buffer)
          if (apiKey === FETCH) return parseFetch(reader) as never
          if (apiKey === METADATA && new BoundedReader(buffer).skip(4).readUnsignedVarInt() - 1 > BROKERS_MAX) {
            throw new Error(`it lists more than ${BROKERS_MAX} brokers`)
          }
          const response =
            (parseWithoutTags(apiKey, version, reader) as never) ?? parse(correlationId, apiKey, version, reader)
          CHECKS[apiKey]?.(response as never)
          return response
        } catch (error) {
          if (apiKey === METADATA && hasOnlyPartitionErrors(error)) return error.response
          if (!(error instanceof ResponseError)) this.#problem = error
          throw error
        }
      }
      send(apiKey, version, create, parseBounded, hasRequestTags, hasResponseTags, callback)
    }
  }

  /** Takes bytes from the socket, and emits each complete response. Throws as soon as one is invalid. */
  push(chunk: Buffer, emit: (response: Buffer) => void): void {
    for (let at = 0; at < chunk.length;) {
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
        try {
          emit(response)
        } catch (error) {
          // The library's callbacks fail on errors that are not its own, which would hide the cause.
          this.#problem ??= error
        }
        if (this.#problem !== null) throw this.#problem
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
  entries = 0

  countEntry(): void {
    if (++this.entries > ENTRIES_MAX) throw tooManyEntries()
  }

  // A negative length would move the reader back, so that a few bytes could be decoded many times.
  override readUnsignedVarInt(): number {
    const value = super.readUnsignedVarInt()
    if (value < 0) throw negativeLength()
    return value
  }

  override readNullableString(compact = true, encoding?: BufferEncoding): string | null {
    if (!compact && this.peekInt16() < -1) throw negativeLength()
    return super.readNullableString(compact, encoding)
  }

  override readNullableBytes(compact = true): Buffer | null {
    if (!compact && this.peekInt32() < -1) throw negativeLength()
    return super.readNullableBytes(compact)
  }

  override readNullableArray<Entry>(read: EntryReader<Entry>, compact?: boolean, hasTags?: boolean): Entry[] | null {
    const readCounted: EntryReader<Entry> = (reader, index) => {
      const entry = read(reader, index)
      if (typeof entry !== 'number') this.countEntry()
      return entry
    }
    return super.readNullableArray(readCounted, compact, hasTags)
  }
}

/**
 * Parses a fetch response of version 13 to 17. The library's parser decodes and decompresses all batches together, and
 * fails the whole response for one of them.
 */
function parseFetch(reader: BoundedReader): FetchResponse {
  const throttleTimeMs = reader.readInt32()
  const errorCode = reader.readInt16()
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
      if (batches.length < size) return { throttleTimeMs, errorCode: 0, partitions, isTruncated: true }
      reader.skip(size).readTaggedFields()
    }
    reader.readTaggedFields()
  }
  return { throttleTimeMs, errorCode, partitions, isTruncated: false }
}

/**
 * Parses the responses whose tagged fields the library would decode with a reader of its own, which has no limits. Nothing
 * uses those fields. Returns null for any other response.
 */
function parseWithoutTags(apiKey: number, version: number, reader: BoundedReader): object | null {
  if (apiKey === PRODUCE && version >= 10) return parseProduce(reader)
  // The library reads only the error code of a refusal.
  if (apiKey === API_VERSIONS && version >= 3 && reader.peekInt16() === 0) return parseApiVersions(reader)
  return null
}

function parseProduce(reader: Reader): produceV9.ProduceResponse {
  const readPartition = (): produceV9.ProduceResponsePartition => ({
    index: reader.readInt32(),
    errorCode: reader.readInt16(),
    baseOffset: reader.readInt64(),
    logAppendTimeMs: reader.readInt64(),
    logStartOffset: reader.readInt64(),
    recordErrors: reader.readArray((r) => ({
      batchIndex: r.readInt32(),
      batchIndexErrorMessage: r.readNullableString(),
    })),
    errorMessage: reader.readNullableString(),
  })
  return {
    responses: reader.readArray((r) => ({ name: r.readString(), partitionResponses: r.readArray(readPartition) })),
    throttleTimeMs: reader.readInt32(),
  }
}

function parseApiVersions(reader: Reader): Pick<apiVersionsV3.ApiVersionsResponse, 'errorCode' | 'apiKeys'> {
  const errorCode = reader.readInt16()
  const apiKeys = reader.readArray((r) => {
    const apiKey = r.readInt16()
    return { apiKey, name: protocolAPIsById[apiKey]!, minVersion: r.readInt16(), maxVersion: r.readInt16() }
  })
  return { errorCode, apiKeys }
}

/**
 * True for a metadata response whose topics all exist. The library fails it if one partition has no leader, and its
 * consumer could then not join the group to read the other partitions.
 */
function hasOnlyPartitionErrors(error: unknown): error is ResponseError {
  if (!(error instanceof ResponseError)) return false
  return (error.response as metadataV12.MetadataResponse).topics.every(({ errorCode }) => errorCode === 0)
}

/** By API key, the checks of what the library would use unchecked. */
const CHECKS: Readonly<Record<number, (response: never) => void>> = {
  [API_VERSIONS]({ apiKeys }: apiVersionsV3.ApiVersionsResponse): void {
    // The library would repeat the request without end.
    if (apiKeys.length === 0) throw new Error('it lists no APIs')
  },

  [SASL_AUTHENTICATE](response: saslAuthenticateV2.SaslAuthenticateResponse): void {
    const { authBytes, sessionLifetimeMs } = response
    if (authBytes.length > SASL_BYTES_MAX) throw new Error(`its SASL message has more than ${SASL_BYTES_MAX} bytes`)
    const iterations = authBytes.includes('i=') ? saslScramSha.parseParameters(authBytes).i : undefined
    if (Number.parseInt(iterations ?? '', 10) > SCRAM_ITERATIONS_MAX) {
      throw new Error(`the server requests more than ${SCRAM_ITERATIONS_MAX} SCRAM iterations`)
    }
    if (sessionLifetimeMs > SESSION_MS_MAX) response.sessionLifetimeMs = SESSION_MS_MAX
    else if (sessionLifetimeMs > 0n && sessionLifetimeMs < SESSION_MS_MIN) response.sessionLifetimeMs = SESSION_MS_MIN
  },

  // The library decodes the next two without limits. They come from the group's other members, which may be any program.
  [JOIN_GROUP]({ members }: joinGroupV9.JoinGroupResponse): void {
    let entries = 0
    for (const { metadata } of members) {
      const reader = new BoundedReader(Reader.from(metadata ?? Buffer.alloc(0)).buffer)
      const version = reader.readInt16()
      reader.readArray((r) => r.readString(false), false, false) // the topics
      reader.readBytes(false) // the user data
      // Some clients announce version 1, but leave out its list of the partitions that they own.
      if (version >= 1 && reader.remaining > 0) checkPartitionList(reader)
      entries += reader.entries
      if (entries > ENTRIES_MAX) throw tooManyEntries()
    }
  },

  [SYNC_GROUP]({ assignment }: syncGroupV5.SyncGroupResponse): void {
    const reader = new BoundedReader(Reader.from(assignment).buffer).skip(2)
    if (reader.remaining >= 4) checkPartitionList(reader)
  },
}

/** Reads a list of topics with their partitions, as the members of a consumer group exchange it. */
function checkPartitionList(reader: BoundedReader): void {
  const readPartition = (): number => {
    reader.countEntry()
    return reader.readInt32()
  }
  reader.readArray(() => [reader.readString(false), reader.readArray(readPartition, false, false)], false, false)
}

function negativeLength(): Error {
  return new Error('it has a negative length')
}

function tooManyEntries(): Error {
  return new Error(`the response has more than ${ENTRIES_MAX} entries`)
}
