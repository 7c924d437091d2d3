import { crossed, reaches, THRESHOLD_DEFAULTS, thresholds } from '../../../domain/thresholds.ts'
import { ClientActivity, STALL_MS } from './client-activity.ts'

/** A message should wait about this many ms at the client before its job begins. */
const WAIT_MS = 2_000
export const FIRST_LIMIT = THRESHOLD_DEFAULTS.firstWindowLimit
const LIMIT_MIN = 4
/** The largest factor by which one measurement raises the limit. */
const GROWTH_MAX = 16
export const BATCH_LIMIT = THRESHOLD_DEFAULTS.batchWindowLimit
/** The longest silence that counts as the time for a job. It bounds the wait for a probe. */
const JOB_MS_MAX = 30_000

/**
 * How fast a window opens. A new client that is silent for `batchMs` has its limit raised by the factor `step` every
 * `stepMs`, up to `batchWindowLimit`. Any other silence doubles the limit after `probeMs`. One measurement of long jobs
 * raises it by at most the factor `growth`.
 *
 * A member with a long job is as silent as one that collects a batch. Jobs that were sent cannot be recalled, so a
 * group's windows open in steps, and a member that needs a large batch states its window.
 */
export const OPENING = {
  /** No other client could take the messages. */
  alone: { batchMs: STALL_MS, stepMs: 0, step: BATCH_LIMIT, probeMs: 4_000, growth: 2 },
  /** A group has so many messages that a whole batch leaves enough for other members. */
  deep: { batchMs: 2_100, stepMs: 250, step: 2, probeMs: 4_000, growth: 2 },
  /** A group has few messages, and members that join later should get some. */
  shallow: { batchMs: 10_000, stepMs: 10_000, step: 2, probeMs: 10_000, growth: 1.25 },
}

/** A message that filled the window, with the counts at that time. */
interface Timed {
  sentMs: number
  inFlight: number
  acknowledged: number
}

/**
 * Estimates the window of a client that states none. Surplus messages would wait in its socket, where they delay its
 * pings and no other member of its group can take them.
 *
 * Like TCP Vegas, it times the messages that fill the window. The first one that is acknowledged has waited for its
 * latency minus the time of a job, and the limit moves so that this wait becomes {@link WAIT_MS}. A silent client may
 * need the rest of a batch, so a *probe* raises the limit until it acknowledges.
 */
export class ClientWindow {
  readonly activity = new ClientActivity()
  opening: (typeof OPENING)['alone']
  #limit = thresholds.firstWindowLimit
  /** The raised limit during a probe, or 0. */
  #probed = 0
  #probedMs = 0
  /** The lowest latency, which stands for the time of a job. Null before the first acknowledgement. */
  #jobMs: number | null = null
  #timed: Map<number, Timed> | null = null
  #acknowledged = 0

  constructor(opening = OPENING.alone) {
    this.opening = opening
  }

  get limit(): number {
    return Math.max(this.#limit, this.activity.batch, this.#probed)
  }

  /** @param inFlight includes this message */
  sent(id: number, inFlight: number, nowMs: number): void {
    this.activity.sent(id, inFlight, nowMs)
    if (inFlight === thresholds.firstWindowLimit) crossed('firstWindowLimit')
    if (inFlight < Math.max(this.#limit, this.activity.batch)) return
    this.#timed ??= new Map()
    this.#timed.set(id, { sentMs: nowMs, inFlight, acknowledged: this.#acknowledged })
  }

  /** Records that the broker dropped a message after {@link sent}. That says nothing about the client's speed. */
  skipped(id: number): void {
    this.#timed?.delete(id)
  }

  /** @param inFlight includes this message */
  acknowledged(id: number, inFlight: number, nowMs: number): void {
    const silenceMs = this.activity.acknowledged(id, inFlight, nowMs)
    this.#jobMs ??= silenceMs
    this.#probed = 0
    this.#acknowledged++
    const timed = this.#timed?.get(id)
    if (timed === undefined) return
    // Only the messages of a much larger window, as after a probe, can still show something new.
    for (const [other, each] of this.#timed!) if (each.inFlight < 2 * timed.inFlight) this.#timed!.delete(other)
    const latencyMs = Math.max(1, nowMs - timed.sentMs)
    // If even the smallest window has this latency, the jobs have become longer.
    this.#jobMs = timed.inFlight <= LIMIT_MIN ? latencyMs : Math.min(this.#jobMs, latencyMs)
    const limit = Math.floor(timed.inFlight * this.#factor(timed, latencyMs, Math.max(this.#jobMs, silenceMs)))
    this.#limit = Math.max(LIMIT_MIN, limit)
  }

  /** Raises the limit if the window is full and the client has been silent for long enough. */
  probe(inFlight: number, nowMs: number): void {
    if (inFlight < this.limit) return
    const { batchMs, stepMs, step, probeMs } = this.opening
    const silenceMs = this.activity.silenceMs(nowMs)
    const usualMs = Math.max(probeMs, 2 * Math.min(Math.max(this.activity.stallMs, this.#jobMs ?? 0), JOB_MS_MAX))
    const mayBatch = this.#jobMs === null && silenceMs >= batchMs
    const mayDouble = silenceMs >= usualMs || mayBatch
    const isOpening = mayBatch && !reaches('batchWindowLimit', this.limit)
    if (!(isOpening || mayDouble) || nowMs - this.#probedMs < (isOpening ? stepMs : silenceMs / 2)) return
    this.#probed = isOpening ? Math.min(step * this.limit, thresholds.batchWindowLimit) : 2 * this.limit
    this.#probedMs = nowMs
  }

  #factor({ inFlight, acknowledged }: Timed, latencyMs: number, jobMs: number): number {
    // Long jobs vary by more than `WAIT_MS`, and that must not count as waiting.
    const targetMs = jobMs + Math.max(WAIT_MS, jobMs)
    const growth = 2 * inFlight <= thresholds.firstWindowLimit ? 2 : this.opening.growth
    const hasOvertaken = this.#acknowledged - acknowledged < inFlight / 2
    // One short job that has overtaken most of the window does not make the client fast.
    const factorMax = latencyMs < WAIT_MS / 2 && !hasOvertaken ? GROWTH_MAX : growth
    // If the message has hardly waited, the client works on its whole window at a time, and its capacity is unknown.
    const hasWaited = jobMs < 0.9 * latencyMs
    return hasWaited ? Math.min(factorMax, targetMs / latencyMs) : factorMax
  }
}
