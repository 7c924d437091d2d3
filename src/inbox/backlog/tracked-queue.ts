import {
  limitedBytes,
  limitedMessages,
  type QueueState,
  storedBytes,
  storedMessages,
} from '../queue/store/queue-record.ts'
import type { QueueChange } from '../store/effects.ts'
import { isRecentLoss, type QueueKind, type QueueRates, STUCK_SECONDS } from './types.ts'

/** Rates cover the current period and the one before it. */
const PERIOD_MS = 5_000
/** A full queue ranks at least as high as one with this many messages. */
const FULL_SCORE = 10_000
/** This many bytes rank as high as one message, so that a few large messages are found in a queue without a limit. */
const BYTES_PER_POINT = 1_024
/** From this size on, a backlog is more than the commands of a sleeping device. */
export const NOTABLE_SCORE = 100
/** An offline session's backlog is large from either size on. It counts as growing for `GROWING_MS` after it has grown. */
const LARGE_MESSAGES = 10_000
const LARGE_BYTES = 64 * 1024 * 1024
const GROWING_MS = 3_600_000

/** Returns the used share of the message limit or the byte limit, whichever is greater. */
export function fillOf(queue: QueueState): number {
  const { limits } = queue
  return Math.max(
    limitedMessages(queue) / Math.max(1, limits.messagesMax),
    limitedBytes(queue) / Math.max(1, limits.bytesMax),
  )
}

/** Ranks a queue by its messages or its bytes, whatever its limits. */
export function sizeScoreOf(queue: QueueState): number {
  return Math.max(storedMessages(queue), storedBytes(queue) / BYTES_PER_POINT)
}

/** Ranks a queue by how far it is behind. An empty one scores 0, or just above that if it has dropped messages. */
export function scoreOf(queue: QueueState): number {
  return Math.max(sizeScoreOf(queue), fillOf(queue) * FULL_SCORE, queue.dropped > 0 ? 0.5 : 0)
}

export interface OfflinePeriod {
  sinceMs: number
  /** Infinity if the session never expires. */
  endMs: number
}

/** The latest state and the recent traffic of one queue in the backlog index. */
export class TrackedQueue {
  readonly name: string
  state: QueueState
  /** False if `state` comes from a scan, whose snapshot may be outdated. */
  isLive = false
  /** No entry is below this sequence number. It saves a search the deleted keys above a group's `head`. */
  firstSequence = 0
  /** The timestamp of the first message, or null if it must be read again. */
  oldestTimestamp: number | null = null
  /** As in {@link QueueChange}, or 0. Null until a change is recorded or the group's record is read. */
  qos0AtMs: number | null = null
  /** The cached times of an offline session, or null if its record must be read. */
  offline: OfflinePeriod | null = null
  /** When the queue last dropped a message, or 0. That time is not stored, so earlier drops count from when they are found. */
  #droppedAtMs = 0
  #grownAtMs = Number.NEGATIVE_INFINITY
  /** When a message was last consumed, the first one arrived, or the session connected. Null until a change is recorded. */
  #waitingSinceMs: number | null = null
  #period = 0
  #in = 0
  #out = 0
  #dropped = 0
  #inBefore = 0
  #outBefore = 0
  #droppedBefore = 0

  constructor(name: string, state: QueueState) {
    this.name = name
    this.state = state
  }

  record(
    state: QueueState,
    { evicted, rejected, discarded, hasRetried, qos0AtMs = 0 }: QueueChange,
    nowMs: number,
  ): void {
    const appended = Math.max(0, state.tail - this.state.tail)
    // The change that puts a queue into the index has no earlier state to compare with.
    const isFirst = state === this.state
    const removed = this.state.messages + appended - state.messages
    const consumed = Math.max(0, removed - evicted - discarded)
    if (consumed > 0 || !this.isLive || this.state.messages === 0 || state.attached !== this.state.attached)
      this.#waitingSinceMs = nowMs
    if (evicted + rejected > 0) this.#droppedAtMs = nowMs
    if (appended > removed || (isFirst && state.messages > 0)) this.#grownAtMs = nowMs
    if (appended === 0 || state.attached !== this.state.attached) this.offline = null
    this.#advance(nowMs)
    this.#in += appended + rejected
    this.#out += consumed
    this.#dropped += evicted + rejected
    if (removed !== 0 || appended === 0 || hasRetried) this.oldestTimestamp = null
    // A retried dead letter returns to its old sequence number.
    if (hasRetried) this.firstSequence = 0
    if (state.messages === 0) this.firstSequence = state.tail + 1
    this.state = state
    this.qos0AtMs = qos0AtMs
    this.isLive = true
  }

  /**
   * True if the queue has messages, and this node has seen none consumed for `seconds`. An offline session is
   * exempt, because devices sleep. Dropped and deleted messages are no progress.
   */
  lacksProgress(kind: QueueKind, nowMs: number, seconds: number = STUCK_SECONDS): boolean {
    if (this.state.messages === 0 || (kind === 'session' && !this.state.attached)) return false
    return this.#waitingSinceMs === null || nowMs - this.#waitingSinceMs >= seconds * 1_000
  }

  hasOverflowed(nowMs: number): boolean {
    return this.state.dropped > 0 && isRecentLoss((this.#droppedAtMs ||= nowMs), nowMs)
  }

  /** True for an offline session whose large backlog has grown recently. */
  isGrowing(kind: QueueKind, nowMs: number): boolean {
    const { attached, messages, bytes } = this.state
    if (kind !== 'session' || attached || (messages < LARGE_MESSAGES && bytes < LARGE_BYTES)) return false
    return nowMs - this.#grownAtMs < GROWING_MS
  }

  /** Returns the number of messages that have arrived in the last two periods. */
  arrivals(nowMs: number): number {
    this.#advance(nowMs)
    return this.#in + this.#inBefore
  }

  rates(nowMs: number): QueueRates {
    this.#advance(nowMs)
    const seconds = (PERIOD_MS + Math.max(0, nowMs - this.#period * PERIOD_MS)) / 1_000
    const rate = (count: number) => Math.round((10 * count) / seconds) / 10
    return {
      inPerSecond: rate(this.#in + this.#inBefore),
      outPerSecond: rate(this.#out + this.#outBefore),
      droppedPerSecond: rate(this.#dropped + this.#droppedBefore),
    }
  }

  #advance(nowMs: number): void {
    const period = Math.floor(nowMs / PERIOD_MS)
    if (period <= this.#period) return
    const isNext = period === this.#period + 1
    this.#inBefore = isNext ? this.#in : 0
    this.#outBefore = isNext ? this.#out : 0
    this.#droppedBefore = isNext ? this.#dropped : 0
    this.#in = this.#out = this.#dropped = 0
    this.#period = period
  }
}

/** Returns the `deepest` queues with the highest scores, and the `busiest` of the others, which may be filling up. */
export function selectQueues(queues: TrackedQueue[], deepest: number, busiest: number, nowMs: number): TrackedQueue[] {
  const ranked = queues.map((queue) => ({ queue, score: scoreOf(queue.state), arrivals: queue.arrivals(nowMs) }))
  ranked.sort((a, b) => b.score - a.score)
  const others = ranked.splice(deepest).sort((a, b) => b.arrivals - a.arrivals)
  return [...ranked, ...others.slice(0, busiest)].map(({ queue }) => queue)
}
