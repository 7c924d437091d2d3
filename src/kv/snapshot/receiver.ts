import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import { compareBytes, within } from '../engine/bytes.ts'
import type { Batch, Bounds } from '../engine/engine.ts'
import { afterPrefix, appliedKey, configKey, decodeApplied, decodeDescriptor, descriptorKey } from '../range/schema.ts'
import { type Pair, Unpacker } from './chunker.ts'
import type {
  Checksum,
  FamilyWrite,
  SnapshotCancel,
  SnapshotChunk,
  SnapshotEnd,
  SnapshotLimits,
  SnapshotMessage,
  SnapshotOffer,
} from './contract.ts'
import { emptyRange, isLast, isMarker, markerKey, recordsPrefix } from './schema.ts'
import { checksumOfLast, checksumOfOffer } from './wire.ts'

export interface ReceiverOptions {
  /**
   * The sender's description of the snapshot to install. The caller has already checked that the snapshot is needed,
   * and that its keys overlap no other replica on this node.
   */
  offer: SnapshotOffer
  /**
   * The key intervals whose old data must be deleted when the snapshot is installed. These are the replica's previous
   * key boundaries, and those of any earlier snapshot that was only partly installed.
   */
  boundaries: readonly Bounds[]
  /**
   * The Raft state to write together with the snapshot's first batch. These writes clear the log and reset the commit
   * index to 0. The term and vote stay unchanged.
   */
  firstWrites: readonly FamilyWrite[]
  /**
   * The Raft state to write together with the snapshot's last batch. These writes move the commit index and the start
   * of the log to the snapshot's index. The term and vote stay unchanged.
   */
  lastWrites: readonly FamilyWrite[]
  limits: SnapshotLimits
  checksum: Checksum
  nowMs: number
}

interface PendingBatch extends Batch {
  /** The number of chunks whose pairs the batch holds. */
  chunks: number
}

/**
 * Receives one Raft snapshot. It turns the incoming chunks into write batches, which the driver writes one at a time:
 *
 * 1. A synced batch deletes the old data and writes a marker, which records that the range is incomplete.
 * 2. The chunks that arrive while one batch is being written form the next, so a slower disk gets larger batches.
 * 3. A synced batch writes the range's final metadata records and deletes the marker.
 *
 * While the marker exists, the replica must neither serve requests nor vote. After any failure, the driver restarts the
 * replica as uninitialized. The install can fail only until the driver takes the final batch.
 */
export class SnapshotReceiver {
  /**
   * The result of installing the Raft snapshot, or null while that is in progress. After `failed`, the replica must be
   * reopened as an empty, uninitialized one. After `installed`, it is reopened from disk.
   */
  outcome: 'installed' | 'failed' | null = null
  /** Why the snapshot install failed, if it did. */
  reason = ''
  readonly #options: ReceiverOptions
  readonly #unpacker: Unpacker
  readonly #bounds: Bounds
  readonly #recordBounds: Bounds
  /** Validated write batches of snapshot data that the driver has not yet taken for writing. */
  #batches: PendingBatch[]
  #inFlight: PendingBatch | null = null
  #arrived = 0
  /** The number of chunks on disk, or -1 until the old data has been deleted. */
  #written = -1
  #sum: number
  #end: SnapshotEnd | null = null
  #answers: SnapshotMessage[] = []
  #before: { data: Uint8Array | null; record: Uint8Array | null } = { data: null, record: null }
  #lastActivityMs: number

  constructor(options: ReceiverOptions) {
    const { offer, boundaries, firstWrites, limits, nowMs } = options
    const { descriptor, snapshot, to } = offer
    const { start, end } = descriptor
    this.#options = options
    this.#sum = checksumOfOffer(offer, options.checksum)
    this.#unpacker = new Unpacker(limits)
    this.#bounds = { start, end }
    const prefix = recordsPrefix(descriptor.service, descriptor.id)
    this.#recordBounds = { start: prefix, end: afterPrefix(prefix) }
    const marker = { replica: to, snapshot, boundaries: [...boundaries, { start, end }] }
    this.#batches = [{ writes: [...emptyRange(descriptor, marker), ...firstWrites], sync: true, chunks: 0 }]
    // Respond to the snapshot's sender now, so that it does not time out while this replica deletes its old data. The
    // response grants no flow control credit, so the sender does not send data yet.
    this.#answers.push({ type: 'credit', stream: offer.stream, upTo: 0 })
    this.#lastActivityMs = nowMs
  }

  /**
   * True while no snapshot data is being written to disk. After an install has finished or failed, wait for this before
   * reopening the replica.
   */
  get idle(): boolean {
    return this.#inFlight === null
  }

  /**
   * False once the install has ended or the driver has taken the final batch. That batch cannot be withdrawn. A failure
   * would leave a complete replica on disk that the store treats as empty, and whose keys it may give to another range.
   */
  get #abortable(): boolean {
    return this.outcome === null && !this.#finalBatchTaken
  }

  get #finalBatchTaken(): boolean {
    return this.#end !== null && this.#batches.length === 0
  }

  /** Returns the ms since the snapshot transfer last made progress, by a received message or a completed write. */
  silentMs(nowMs: number): number {
    return nowMs - this.#lastActivityMs
  }

  receive(message: SnapshotChunk | SnapshotEnd | SnapshotCancel, nowMs: number): void {
    if (!this.#abortable) return
    this.#lastActivityMs = nowMs
    if (message.type === 'cancel') this.#fail(`the sender cancelled: ${message.reason}`)
    else {
      const problem = message.type === 'chunk' ? this.#handleChunk(message) : this.#handleEnd(message)
      if (problem !== null) this.cancel(problem)
    }
  }

  /** Returns the next batch of snapshot data to write to disk, or null if one is being written or none is ready. */
  next(nowMs: number): Batch | null {
    if (this.outcome === null && nowMs - this.#lastActivityMs >= this.#options.limits.silenceMsMax) {
      if (this.#batches.length === 0 && this.idle) this.cancel('timed out waiting for the sender of the snapshot')
    }
    if (this.outcome !== null || !this.idle) return null
    this.#inFlight = this.#batches.shift() ?? null
    return this.#inFlight
  }

  /**
   * Reports that the batch of snapshot data last returned by {@link next} has been written to the storage engine, and
   * is durable if it was synced.
   */
  persisted(nowMs: number): void {
    assert(this.#inFlight !== null, 'A batch completed although none was in flight')
    this.#written = Math.max(0, this.#written) + this.#inFlight.chunks
    this.#inFlight = null
    this.#lastActivityMs = nowMs
    if (this.outcome !== null) return
    const { stream } = this.#options.offer
    if (this.#finalBatchTaken) {
      this.outcome = 'installed'
      this.#answers.push({ type: 'done', stream, outcome: 'installed' })
    } else if (this.#end === null) {
      const upTo = this.#written + this.#options.limits.windowChunks
      this.#answers.push({ type: 'credit', stream, upTo })
    }
  }

  /** Returns the next message to send to the snapshot's sender, or null if there is none. */
  answer(): SnapshotMessage | null {
    return this.#answers.shift() ?? null
  }

  /** Aborts the installation of the snapshot and notifies its sender, unless the final batch is being written. */
  cancel(reason: string): void {
    if (!this.#abortable) return
    this.#answers.push({ type: 'cancel', stream: this.#options.offer.stream, reason })
    this.#fail(reason)
  }

  #fail(reason: string): void {
    this.outcome = 'failed'
    this.reason = reason
    this.#batches = []
  }

  /** Validates and unpacks a chunk of a snapshot. Returns an error message, or null if the chunk is valid. */
  #handleChunk({ number, bytes, checksum }: SnapshotChunk): string | null {
    const { limits } = this.#options
    if (this.#end !== null) return `chunk ${number} comes after the end of the snapshot`
    if (number !== this.#arrived + 1) return `snapshot chunk ${number} does not follow chunk ${this.#arrived}`
    if (number > this.#written + limits.windowChunks)
      return `snapshot chunk ${number} exceeds the granted flow control credit`
    if (bytes.length === 0 || bytes.length > limits.chunkBytes) return `chunk ${number} has ${bytes.length} bytes`
    this.#sum = this.#options.checksum(bytes, this.#sum)
    if (this.#sum !== checksum) return `snapshot chunk ${number} has a wrong checksum`
    this.#arrived++
    let outside: string | null = null
    const batch = this.#batchWithCapacity()
    batch.chunks++
    const problem = this.#unpacker.push(bytes, (pair) => {
      outside ??= this.#takePair(pair, batch.writes)
    })
    return problem ?? outside
  }

  #batchWithCapacity(): PendingBatch {
    const { batchChunksMax, batchWritesMax } = this.#options.limits
    const last = this.#batches.at(-1)
    if (last !== undefined && last.chunks < batchChunksMax && last.writes.length < batchWritesMax) return last
    const batch: PendingBatch = { writes: [], sync: false, chunks: 0 }
    this.#batches.push(batch)
    return batch
  }

  #takePair({ of, key, value }: Pair, writes: FamilyWrite[]): string | null {
    const { service } = this.#options.offer.descriptor
    if (!within(key, of === 'data' ? this.#bounds : this.#recordBounds))
      return `a ${of} key in the snapshot is outside the range`
    const before = this.#before[of]
    if (before !== null && compareBytes(before, key) >= 0) return `the snapshot's ${of} keys are out of order`
    if (of === 'record' && (isLast(key, service) || isMarker(key, service)))
      return 'a final record or marker arrived in a chunk of snapshot data'
    this.#before[of] = key
    writes.push({ family: of === 'data' ? service : 'meta', write: { type: 'put', key, value } })
    return null
  }

  #handleEnd(end: SnapshotEnd): string | null {
    if (this.#end !== null) return 'duplicate end message'
    if (end.chunks !== this.#arrived) return `not all ${end.chunks} chunks of the snapshot arrived`
    if (end.checksum !== checksumOfLast(end.last, this.#sum, this.#options.checksum))
      return "the snapshot's end message has a wrong checksum"
    if (!this.#unpacker.whole) return 'the snapshot data ends in the middle of a key-value pair'
    const problem = this.#checkLast(end)
    if (problem !== null) return problem
    this.#end = end
    const { service, id } = this.#options.offer.descriptor
    const writes: FamilyWrite[] = [
      ...end.last.map(({ key, value }): FamilyWrite => ({ family: 'meta', write: { type: 'put', key, value } })),
      ...this.#options.lastWrites,
      { family: 'meta', write: { type: 'delete', key: markerKey(service, id) } },
    ]
    this.#batches.push({ writes, sync: true, chunks: 0 })
    return null
  }

  /**
   * Checks that the snapshot's final metadata records are complete, belong to this range and match the snapshot's log
   * index.
   */
  #checkLast({ last }: SnapshotEnd): string | null {
    const { limits, offer } = this.#options
    const { service, id } = offer.descriptor
    const bytes = last.reduce((sum, { key, value }) => sum + key.length + value.length, 0)
    if (bytes > limits.lastBytesMax) return `the snapshot's final metadata records are too large: ${bytes} bytes`
    const find = (key: Uint8Array) => last.find((record) => compareBytes(record.key, key) === 0)?.value
    const descriptor = find(descriptorKey(service, id))
    const applied = find(appliedKey(service, id))
    if (descriptor === undefined || applied === undefined)
      return "the snapshot's range descriptor or the applied state is missing"
    const known = 2 + (find(configKey(service, id)) === undefined ? 0 : 1)
    if (last.length !== known) return 'unexpected final record'
    return this.#checkAgainstOffer(descriptor, applied)
  }

  #checkAgainstOffer(descriptor: Uint8Array, applied: Uint8Array): string | null {
    const { offer } = this.#options
    try {
      const read = decodeDescriptor(descriptor)
      const { index } = decodeApplied(applied)
      const { id, service, start, end } = offer.descriptor
      const same = read.id === id && read.service === service && isSame(read.start, start) && isSame(read.end, end)
      if (!same) return "the snapshot's range descriptor differs from the one that the sender announced"
      return index === offer.snapshot.index
        ? null
        : `the snapshot's applied index is ${index}, but the sender announced ${offer.snapshot.index}`
    } catch (error) {
      if (error instanceof BrokerError) return "the snapshot's final metadata records cannot be decoded"
      throw error
    }
  }
}

function isSame(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a === undefined || b === undefined ? a === b : compareBytes(a, b) === 0
}
