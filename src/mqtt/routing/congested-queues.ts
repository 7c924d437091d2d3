import type { Clock } from '../../base/time/clock.ts'
import type { InsertTarget } from '../../inbox/index.ts'
import type { InboxId, TenantId } from '../../model/ids.ts'

/** A queue counts as congested for this many ms after an insert has reported that. */
const CONGESTED_MS = 500
const QUEUES_MAX = 1_024

/**
 * The queues that the broker fills faster than it delivers them. Their publishers' reads are paused after each message
 * until the period ends, which frees the CPU for delivery.
 */
export class CongestedQueues {
  readonly #clock: Pick<Clock, 'after'>
  /** The callbacks that resume the paused publishers, by tenant and queue. */
  readonly #queues = new Map<string, (() => void)[]>()

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /** Returns the queue that holds a publisher. It never holds its own consumer, whose acknowledgements must be read. */
  find(tenant: TenantId, targets: readonly InsertTarget[], publisher: string): InboxId | undefined {
    if (this.#queues.size === 0) return undefined
    return targets.find(({ inbox }) => inbox !== publisher && this.#queues.has(`${tenant}\0${inbox}`))?.inbox
  }

  /** Records that a queue is congested, and calls `resume` when the period ends. */
  add(tenant: TenantId, inbox: InboxId, resume: () => void): void {
    const name = `${tenant}\0${inbox}`
    if (!this.#queues.has(name)) {
      if (this.#queues.size >= QUEUES_MAX) return resume()
      this.#startPeriod(name)
    }
    this.#queues.get(name)!.push(resume)
  }

  /** A period with reports is followed by another, so that the resumed publishers send one message each. */
  #startPeriod(name: string): void {
    const waiting: (() => void)[] = []
    this.#queues.set(name, waiting)
    this.#clock.after(CONGESTED_MS, () => {
      if (waiting.length === 0) this.#queues.delete(name)
      else this.#startPeriod(name)
      for (const resume of waiting) resume()
    })
  }
}
