import { assert } from '../../base/assert.ts'
import type { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import { FIRST_KEY } from '../engine/bytes.ts'
import type { Cursor } from '../engine/engine.ts'
import { Packer, type Pair } from './chunker.ts'
import type {
  Checksum,
  SnapshotCancel,
  SnapshotCredit,
  SnapshotDone,
  SnapshotEnd,
  SnapshotLimits,
  SnapshotMessage,
  SnapshotOffer,
} from './contract.ts'
import { isLast } from './schema.ts'
import { checksumOfLast, checksumOfOffer } from './wire.ts'

/**
 * A snapshot chunk may be sent as soon as the bandwidth limiter's token balance is above zero. A large chunk overdraws
 * the balance, which delays the next chunk.
 */
const ANY_TOKENS = Number.MIN_VALUE

/**
 * The cursors from which a snapshot reads a range's data and metadata. They must be opened together between two write
 * batches, so that both see exactly the state at the log position that the snapshot announces.
 */
export interface SnapshotSource {
  data: Cursor
  records: Cursor
}

export interface SenderOptions {
  offer: SnapshotOffer
  source: SnapshotSource
  /** The bandwidth limiter shared by all of the store's outgoing snapshots. */
  bucket: TokenBucket
  limits: SnapshotLimits
  checksum: Checksum
  nowMs: number
  /**
   * Whether the data is verified beyond `key`, or all of it if `key` is null. The sender waits for that, so a receiver
   * cannot complete an unverified snapshot. Default: always.
   */
  isVerified?: (key: Uint8Array | null) => boolean
}

/**
 * Sends one Raft snapshot to another node. It first offers the snapshot, and waits for the receiver to grant flow
 * control credit. It then sends chunks as the credit and the bandwidth limit allow. Finally it sends an end message and
 * waits for the result.
 *
 * It reads each chunk only when it can be sent, and keeps nothing for retransmission.
 */
export class SnapshotSender {
  /** The result of the snapshot transfer, which the driver must report to the Raft leader. Null while in progress. */
  outcome: 'installed' | 'needless' | 'failed' | null = null
  /** Why the snapshot transfer failed, if it did. */
  reason = ''
  /** The size of the chunks sent so far. */
  sentBytes = 0
  readonly #offer: SnapshotOffer
  readonly #source: SnapshotSource
  readonly #bucket: TokenBucket
  readonly #limits: SnapshotLimits
  readonly #checksum: Checksum
  readonly #isVerified: (key: Uint8Array | null) => boolean
  readonly #packer: Packer
  readonly #last: { key: Uint8Array; value: Uint8Array }[] = []
  #stage: 'offer' | 'chunks' | 'ended' = 'offer'
  #cancel: SnapshotCancel | null = null
  #sent = 0
  #credit = 0
  #sum: number
  #lastActivityMs: number
  /** Whether the snapshot's receiver has responded at all. */
  #answered = false
  #recordsDone = false
  #dataDone = false
  #wasHeld = false

  constructor({ offer, source, bucket, limits, checksum, nowMs, isVerified = () => true }: SenderOptions) {
    this.#isVerified = isVerified
    this.#offer = offer
    this.#source = source
    this.#bucket = bucket
    this.#limits = limits
    this.#checksum = checksum
    this.#sum = checksumOfOffer(offer, checksum)
    this.#lastActivityMs = nowMs
    this.#packer = new Packer(() => this.#nextPair(), limits.chunkBytes)
  }

  /** The log index of the state that is being sent. */
  get index(): number {
    return this.#offer.snapshot.index
  }

  receive(message: SnapshotCredit | SnapshotDone | SnapshotCancel, nowMs: number): void {
    if (this.outcome !== null) return
    this.#lastActivityMs = nowMs
    this.#answered = true
    if (message.type === 'credit') this.#credit = Math.max(this.#credit, message.upTo)
    else if (message.type === 'cancel') this.#finish('failed', `the receiver cancelled: ${message.reason}`)
    else if (message.outcome === 'installed' && this.#stage !== 'ended')
      this.cancel('the receiver reported success before the last chunk')
    else this.#finish(message.outcome)
  }

  /** Aborts the snapshot transfer, for example because the leadership, the range or the connection was lost. */
  cancel(reason: string): void {
    if (this.outcome !== null) return
    this.#cancel = { type: 'cancel', stream: this.#offer.stream, reason }
    this.#finish('failed', reason)
  }

  /**
   * Returns the next message for the replica that is receiving the snapshot, or null if none is due. Call it again
   * after a response arrives or {@link waitMs} has elapsed.
   */
  next(nowMs: number): SnapshotMessage | null {
    // The receiver has nothing to respond to while the sender waits for the verification.
    if (this.#wasHeld) this.#lastActivityMs = nowMs
    this.#wasHeld = this.#isHeld
    if (this.outcome === null && nowMs - this.#lastActivityMs >= this.#silenceMsMax)
      this.cancel('timed out waiting for the receiver')
    const cancel = this.#cancel
    this.#cancel = null
    if (this.outcome !== null) return cancel
    if (this.#wasHeld) return null
    if (this.#stage === 'offer') {
      this.#stage = 'chunks'
      return this.#offer
    }
    return this.#stage === 'chunks' && this.waitMs(nowMs) === 0 ? this.#nextChunk(nowMs) : null
  }

  /** Returns how long the snapshot transfer can wait, in ms, before it must send more data or time out. */
  waitMs(nowMs: number): number {
    const left = this.#silenceMsMax - (nowMs - this.#lastActivityMs)
    // Round the delay up to whole ms. A timer for a fraction of a ms could fire before the deadline and be rescheduled
    // endlessly.
    const silenceMs = left <= 0 ? 0 : Math.ceil(left)
    if (this.#isHeld) return silenceMs
    if (this.#stage === 'offer') return 0
    if (this.#stage === 'ended' || this.#sent >= this.#credit) return silenceMs
    return Math.min(silenceMs, this.#bucket.waitMs(nowMs, ANY_TOKENS))
  }

  get #isHeld(): boolean {
    if (this.outcome !== null) return false
    const { data } = this.#source
    return !this.#isVerified(this.#dataDone ? null : data.valid ? data.key : FIRST_KEY)
  }

  get #silenceMsMax(): number {
    return this.#answered ? this.#limits.silenceMsMax : this.#limits.answerMsMax
  }

  #nextChunk(nowMs: number): SnapshotMessage | null {
    const { stream } = this.#offer
    const bytes = this.#packer.chunk()
    if (bytes === null) {
      if (this.#isHeld) return null
      this.#stage = 'ended'
      const last = this.#last
      const checksum = checksumOfLast(last, this.#sum, this.#checksum)
      const end: SnapshotEnd = { type: 'end', stream, chunks: this.#sent, checksum, last }
      return end
    }
    this.#bucket.refill(nowMs)
    this.#bucket.spend(bytes.length)
    this.sentBytes += bytes.length
    this.#sum = this.#checksum(bytes, this.#sum)
    return { type: 'chunk', stream, number: ++this.#sent, bytes, checksum: this.#sum }
  }

  /**
   * Returns the next key-value pair of the snapshot: first the range's metadata, then its data. It skips the metadata
   * records that mark the replica as complete, because those are sent in the final message.
   */
  #nextPair(): Pair | null {
    const { data, records } = this.#source
    while (!this.#recordsDone) {
      if (!records.next()) {
        this.#recordsDone = true
        records.close()
      } else if (!isLast(records.key, this.#offer.descriptor.service)) {
        return { of: 'record', key: records.key, value: records.value }
      } else this.#last.push({ key: records.key.slice(), value: records.value.slice() })
    }
    this.#dataDone ||= !data.next()
    if (this.#dataDone) return null
    return { of: 'data', key: data.key, value: data.value }
  }

  #finish(outcome: 'installed' | 'needless' | 'failed', reason = ''): void {
    assert(this.outcome === null, 'A snapshot stream must finish only once')
    this.outcome = outcome
    this.reason = reason
    if (!this.#recordsDone) this.#source.records.close()
    this.#recordsDone = true
    this.#source.data.close()
  }
}
