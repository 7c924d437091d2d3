import type { LagReport } from '../../queue/store/types.ts'

/** New entries are attributed in periods of at least this many ms. */
const PERIOD_MS = 250
/** A client counts as waiting for the broker in this many periods after it has run out of work. */
const WAITING_PERIODS = 8
/** The node is saturated if the client's own time is at most this part of a period. The client's speed is then unknown. */
const SATURATED_SHARE = 0.25
/** A client that needs more of its own time per message is slow, even if a small window lets it run out of work. */
const MESSAGE_MS_MAX = 2
/** A client that needs longer for the broker's part of the backlog does not keep up, and causes no backpressure. */
const CATCH_UP_MS_MAX = 120_000

export interface LagSample {
  nowMs: number
  /** The total time for which this process's event loop has been busy. */
  busyMs: number
  tail: number
  /** The entries that are unsent or in flight. */
  backlog: number
  /** The total number of entries that the client has acknowledged. */
  acknowledged: number
}

/**
 * Decides whether a session's backlog is due to its client or to the broker: see `queue-grace.ts`.
 *
 * A client gets one window per turn of the event loop, so a busy node can starve the fastest client. The client's own
 * time is that in which the node is idle and waits for it. If the client runs out of work and its own time is the smaller
 * part, the broker owes it what it could have taken at that speed.
 */
export class LagAccount {
  keepsUp = true
  #start: LagSample
  #last: LagSample
  #isStarved = false
  #clientMs = 0
  /** The client's own time and its acknowledgements since it last ran out of work. */
  readonly #round = { ms: 0, acknowledged: 0 }
  /** A new client has had no time to run out of work yet. */
  #waitingPeriods = WAITING_PERIODS / 2
  #excused = 0
  /** Further entries that the broker answers for after an overload, because the writes that it delayed arrive in lumps. */
  #spare = 0
  #unreported = 0
  #reportedKeepsUp = true

  constructor(first: LagSample) {
    this.#start = this.#last = first
  }

  get hasChanged(): boolean {
    return this.keepsUp !== this.#reportedKeepsUp
  }

  /** Records that the client has no work until the next sample, because the feed waits for storage. */
  starved(): void {
    this.#isStarved = true
  }

  /** @param isWaiting true if the client has acknowledged everything that it was sent */
  sample(sample: LagSample, isWaiting: boolean, messagesMax: number): void {
    const idleMs = sample.nowMs - this.#last.nowMs - (sample.busyMs - this.#last.busyMs)
    const ownMs = this.#isStarved ? 0 : idleMs
    const round = this.#round
    this.#clientMs += ownMs
    round.ms += ownMs
    round.acknowledged += sample.acknowledged - this.#last.acknowledged
    this.#isStarved = false
    this.#last = sample
    if (isWaiting) {
      if (round.ms <= MESSAGE_MS_MAX * round.acknowledged) this.#waitingPeriods = WAITING_PERIODS
      round.ms = round.acknowledged = 0
    }
    if (sample.nowMs - this.#start.nowMs >= PERIOD_MS) this.#endPeriod(sample, messagesMax)
  }

  report(): LagReport {
    const report = { keepsUp: this.keepsUp, excused: this.#unreported }
    this.#reportedKeepsUp = this.keepsUp
    this.#unreported = 0
    return report
  }

  #endPeriod(end: LagSample, messagesMax: number): void {
    const clientShare = this.#clientMs / (end.nowMs - this.#start.nowMs)
    const arrived = end.tail - this.#start.tail
    const acknowledged = end.acknowledged - this.#start.acknowledged
    const isWaiting = this.#waitingPeriods-- > 0
    const isSaturated = isWaiting && clientShare <= SATURATED_SHARE
    // Nothing is attributed yet if a long turn may have kept the node from reading the acknowledgements.
    if (isSaturated && acknowledged === 0 && this.#waitingPeriods < WAITING_PERIODS - 1) {
      this.#start = { ...end, tail: this.#start.tail }
      this.#clientMs = 0
      return
    }
    // A client that would be far too slow in any case is owed nothing.
    let possible = acknowledged
    if (isSaturated) possible += arrived
    else if (isWaiting && clientShare <= 0.5 && acknowledged >= (arrived * clientShare) / 2) possible /= clientShare
    const owed = Math.floor(Math.min(arrived, possible - acknowledged + this.#spare))
    const excused = Math.min(end.backlog, this.#excused + owed)
    this.#unreported = Math.max(0, this.#unreported + excused - this.#excused)
    this.#excused = excused
    this.#spare = isSaturated ? excused : Math.max(0, Math.min(excused, this.#spare + possible - arrived))
    const isStuck = !isWaiting && excused * (end.nowMs - this.#start.nowMs) > acknowledged * CATCH_UP_MS_MAX
    if (isStuck) this.#spare = 0
    this.keepsUp = end.backlog - excused < messagesMax / 2 && !isStuck
    this.#start = end
    this.#clientMs = 0
  }
}
