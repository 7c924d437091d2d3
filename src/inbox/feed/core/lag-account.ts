import type { LagReport } from '../../queue/store/types.ts'

/** The client is judged in periods of at least this many ms. */
const PERIOD_MS = 250
/** The weight of the earlier periods, which smooths arrivals and acknowledgements that come in lumps. */
const DECAY = 0.75
/** A busy node's time counts as the client's own once the client has not run out of work for this many periods. */
const WAITING_PERIODS = 8
/** This much own time is not held against a client at first, while its window is still opening. */
const TOLERANCE_MS = 100
/** A client that needs at most this much of its own time per message may be the bottleneck for {@link BURST_MS_MAX}. */
const PROMPT_MS = 0.5
const BURST_MS_MAX = 30_000

export interface LagSample {
  nowMs: number
  /** The total time for which this process's event loop has been busy. */
  busyMs: number
  /** Since when the node has not been reading the client's input, or infinity if it is reading. */
  pausedSinceMs: number
  tail: number
  /** The entries that are unsent or in flight. */
  backlog: number
  /** The total number of entries that the client has acknowledged. */
  acknowledged: number
}

/**
 * Decides whether a session's backlog is due to its client or to the broker: see `queue-grace.ts`.
 *
 * The client's *own time* is that in which it has work, and its node is idle and reads its input. The broker is the
 * bottleneck if that is at most half of the time, and the client would take all arrivals at its own speed. Those
 * arrivals are then excused.
 */
export class LagAccount {
  keepsUp = true
  #start: LagSample
  #last: LagSample
  #isStarved = false
  /** The client's own time in this period. */
  #ownMs = 0
  /** The weighted sums over the recent periods. */
  readonly #recent = { ms: 0, ownMs: -TOLERANCE_MS, arrived: 0, acknowledged: 0 }
  /** A new client has had no time to run out of work yet. */
  #waitingPeriods = WAITING_PERIODS / 2
  /** The total time for which the client has been the bottleneck. */
  #behindMs = 0
  /** Arrivals that are excused with the next acknowledgement, which shows that the client is not stuck. */
  #excusable = 0
  #excused = 0
  #unreported = 0

  constructor(first: LagSample) {
    this.#start = this.#last = first
  }

  /** Records that the client has no work until the next sample, because the feed waits for storage. */
  starved(): void {
    this.#isStarved = true
  }

  /** @param isWaiting true if the client has acknowledged everything that it was sent */
  sample(sample: LagSample, isWaiting: boolean, messagesMax: number): void {
    if (!this.#isStarved) this.#ownMs += sample.nowMs - this.#last.nowMs - (sample.busyMs - this.#last.busyMs)
    this.#isStarved = false
    this.#last = sample
    if (isWaiting) this.#waitingPeriods = WAITING_PERIODS
    if (sample.nowMs - this.#start.nowMs >= PERIOD_MS) this.#endPeriod(sample, messagesMax)
  }

  report(): LagReport {
    const report = { keepsUp: this.keepsUp, excused: this.#unreported }
    this.#unreported = 0
    return report
  }

  #endPeriod(end: LagSample, messagesMax: number): void {
    const ms = end.nowMs - this.#start.nowMs
    const arrived = end.tail - this.#start.tail
    const acknowledged = end.acknowledged - this.#start.acknowledged
    // If the node read nothing in the whole period, the client's acknowledgements may be waiting in the socket.
    if (end.pausedSinceMs <= this.#start.nowMs) this.#ownMs = 0
    else if (this.#waitingPeriods-- <= 0) this.#ownMs = ms
    const recent = this.#recent
    recent.ms = DECAY * recent.ms + ms
    recent.ownMs = DECAY * recent.ownMs + this.#ownMs
    recent.arrived = DECAY * recent.arrived + arrived
    recent.acknowledged = DECAY * recent.acknowledged + acknowledged
    this.#start = end
    this.#ownMs = 0

    const ownMs = Math.max(0, recent.ownMs)
    const isBrokerBehind = 2 * ownMs <= recent.ms && ownMs * recent.arrived <= recent.acknowledged * recent.ms
    this.#excusable = isBrokerBehind ? this.#excusable + arrived : 0
    const owed = acknowledged > 0 ? this.#excusable : 0
    this.#excusable -= owed
    const excused = Math.min(end.backlog, this.#excused + owed)
    this.#unreported = Math.max(0, this.#unreported + excused - this.#excused)
    this.#excused = excused
    const isFarBehind = excused > 0 || end.backlog >= messagesMax / 2
    if (!isFarBehind) this.#behindMs = 0
    else if (!isBrokerBehind) this.#behindMs += ms
    const isPrompt = ownMs <= PROMPT_MS * recent.acknowledged && this.#behindMs <= BURST_MS_MAX
    this.keepsUp = !isFarBehind || isBrokerBehind || isPrompt
  }
}
