import type { QueueLoad } from '../../store/queue-load.ts'

/** Above this fill, the growth of a queue opens its consumer's window. */
const PRESSED_FILL = 0.25
/** Above this fill, a queue may be dropping or refusing instead of growing, so every new message counts as growth. */
const FULL_FILL = 0.9

/**
 * Keeps an estimated window from causing an overflow, whatever the estimate is. Above a quarter of the queue's limits,
 * the window opens twice as fast as the queue grows. So it covers all of a queue that has grown to half of its limits.
 * A backlog that does not grow cannot overflow, and opens nothing: a slow client that returns to one keeps its pings.
 */
export class QueuePressure {
  /** The number of entries that are added to the estimate. */
  extra = 0
  /** The latest report, or null before the first. */
  load: QueueLoad | null = null

  report(load: QueueLoad): void {
    const before = this.load ?? load
    this.load = load
    if (load.fill < PRESSED_FILL) this.extra = 0
    else this.extra = Math.max(0, Math.min(this.extra + 2 * growthOf(before, load), 2 * load.messages))
  }
}

/** Returns the change of the fill, in messages of the queue's average size. */
function growthOf(before: QueueLoad, { tail, messages, fill }: QueueLoad): number {
  const grown = Math.round(messages * (1 - before.fill / fill))
  return fill < FULL_FILL ? grown : Math.max(grown, tail - before.tail)
}
