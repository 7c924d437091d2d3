import { QueueingDelay } from '../../base/scheduling/queueing-delay.ts'
import type { Clock } from '../../base/time/clock.ts'

/** The period over which the event loop's utilization is measured. */
const SAMPLE_MS = 100
/**
 * Below this utilization the node counts as idle, and holds nothing. The threshold is low because under a CPU quota the
 * event loop is idle while other threads use the quota, and because the bottleneck may be a peer.
 */
const BUSY_MIN = 0.25
/** A write passes about five rounds, so on three nodes they add at most a third to the delay that it has anyway. */
const ROUND_SHARE = 1 / 16
export const ROUND_MS_MAX = 25
/** A broadcast needs one round trip, and usually runs beside a write, which then hides this wait. */
const BROADCAST_SHARE = 1 / 2
export const BROADCAST_MS_MAX = 150

export interface BatchPacerOptions {
  clock: Pick<Clock, 'monotonic' | 'after'>
  /** Runs a callback at the end of this event loop turn, as setImmediate does. */
  defer: (callback: () => void) => void
  /** Returns the total time for which the event loop was not waiting for events. Without it, nothing is held. */
  busyMs?: (() => number) | undefined
}

/**
 * Makes a busy node send larger batches instead of more of them. A frame or a sync costs as much CPU as dozens of the
 * commands in it, so a node that flushes after every event loop turn spends an overload on those fixed costs.
 *
 * The node works in rounds: the store's loop runs once, and then each link sends at most one frame. A round normally runs
 * at the end of the current turn. While the node is busy and its writes queue, the interval between rounds is a small
 * share of the queueing delay.
 */
export class BatchPacer {
  /** The queueing delay of this node's writes. The range clients report to it. */
  readonly delay = new QueueingDelay()
  readonly #options: BatchPacerOptions
  #work: (() => void)[] = []
  #sends: (() => void)[] = []
  #broadcasts: (() => void)[] = []
  #isRoundScheduled = false
  #roundAtMs = Number.NEGATIVE_INFINITY
  #broadcastAtMs = Number.NEGATIVE_INFINITY
  #sample: { atMs: number; busyMs: number; delayMs: number }

  constructor(options: BatchPacerOptions) {
    this.#options = options
    this.#sample = { atMs: options.clock.monotonic(), busyMs: options.busyMs?.() ?? 0, delayMs: 0 }
  }

  /** Runs work that produces messages, in the next round. */
  readonly work = (callback: () => void): void => this.#hold(this.#work, callback)

  /** Runs a callback that sends frames, in the next round and after its work. */
  send(callback: () => void): void {
    this.#hold(this.#sends, callback)
  }

  /**
   * Runs a callback that sends a message to every peer. Such callbacks are held longer and run together, because their
   * cost grows with the square of the cluster's size.
   */
  broadcast(callback: () => void): void {
    if (this.#broadcasts.push(callback) > 1) return
    const { clock } = this.#options
    const intervalMs = Math.min(BROADCAST_MS_MAX, this.#delayMs() * BROADCAST_SHARE)
    const waitMs = Math.floor(this.#broadcastAtMs + intervalMs - clock.monotonic())
    if (waitMs > 0) clock.after(waitMs, () => this.work(this.#runBroadcasts))
    else this.work(this.#runBroadcasts)
  }

  #hold(queue: (() => void)[], callback: () => void): void {
    queue.push(callback)
    if (!this.#isRoundScheduled) this.#scheduleRound()
  }

  #scheduleRound(): void {
    const { clock } = this.#options
    const waitMs = Math.floor(this.#roundAtMs + this.#roundMs() - clock.monotonic())
    this.#isRoundScheduled = true
    if (waitMs > 0) clock.after(waitMs, this.#startRound)
    else this.#startRound()
  }

  /** The two steps are deferred, so that pending input is read first, and the work's promises settle between them. */
  readonly #startRound = (): void => {
    this.#options.defer(this.#runWork)
    this.#options.defer(this.#runSends)
  }

  readonly #runWork = (): void => {
    const work = this.#work
    this.#work = []
    this.#roundAtMs = this.#options.clock.monotonic()
    for (const callback of work) callback()
  }

  readonly #runSends = (): void => {
    const sends = this.#sends
    this.#sends = []
    for (const callback of sends) callback()
    this.#isRoundScheduled = false
    if (this.#work.length + this.#sends.length > 0) this.#scheduleRound()
  }

  readonly #runBroadcasts = (): void => {
    const broadcasts = this.#broadcasts
    this.#broadcasts = []
    this.#broadcastAtMs = this.#options.clock.monotonic()
    for (const callback of broadcasts) callback()
  }

  #roundMs(): number {
    return Math.min(ROUND_MS_MAX, this.#delayMs() * ROUND_SHARE) * this.delay.stretch
  }

  /** Returns the queueing delay, or 0 while the node is idle. */
  #delayMs(): number {
    const { clock, busyMs: readBusyMs } = this.#options
    if (readBusyMs === undefined) return 0
    const atMs = clock.monotonic()
    const last = this.#sample
    if (atMs - last.atMs >= SAMPLE_MS) {
      const busyMs = readBusyMs()
      const isBusy = busyMs - last.busyMs >= BUSY_MIN * (atMs - last.atMs)
      this.#sample = { atMs, busyMs, delayMs: isBusy ? this.delay.longestMs(atMs) : 0 }
    }
    return this.#sample.delayMs
  }
}
