import type { QueueLoad } from '../../queue/store/queue-record.ts'

/** Above this fill, a queue opens its consumer's window. */
const PRESSED_FILL = 0.25
/** Acknowledgements count for at most this many ms. */
const PERIOD_MS_MAX = 30_000
/** They count for at most this part of the keep-alive interval. mqtt.js waits for a PINGRESP for only half of it. */
const KEEP_ALIVE_SHARE = 1 / 3
const SAMPLES_MAX = 30

interface Sample {
  atMs: number
  tail: number
  acknowledged: number
}

/**
 * Opens an estimated window while its queue is filling, as far as the client has recently acknowledged. A client that
 * works in parallel acknowledges more when it is sent more, so its window keeps growing. A slow one holds one period of
 * work, and leaves the rest in the queue.
 */
export class QueuePressure {
  /** The lower bound for the client's window. */
  window = 0
  /** Whether the queue is above {@link PRESSED_FILL}, and has got a message in the last period. */
  isFilling = false
  /** The latest report, or null before the first. */
  load: QueueLoad | null = null
  readonly periodMs: number
  /** The counts in the last period, oldest first, since the queue was last below {@link PRESSED_FILL}. */
  #samples: Sample[] = []

  /** @param keepAliveSeconds 0 for none */
  constructor(keepAliveSeconds = 0) {
    this.periodMs = Math.min(PERIOD_MS_MAX, 1_000 * keepAliveSeconds * KEEP_ALIVE_SHARE || PERIOD_MS_MAX)
  }

  /** @param acknowledged the number of entries that the client has acknowledged since it connected */
  report(load: QueueLoad, acknowledged: number, nowMs: number): void {
    this.load = load
    const recent = load.fill < PRESSED_FILL ? [] : this.#samples.filter(({ atMs }) => nowMs - atMs <= this.periodMs)
    const last = recent.at(-1)
    const isDue = last === undefined || nowMs - last.atMs >= this.periodMs / SAMPLES_MAX
    this.#samples = isDue ? recent.concat({ atMs: nowMs, tail: load.tail, acknowledged }) : recent
    const first = this.#samples[0]!
    this.isFilling = load.tail > first.tail
    // A backlog without new messages cannot overflow, so it opens nothing.
    this.window = Math.min(acknowledged - first.acknowledged, load.tail - first.tail)
  }
}
