import type { Clock } from '../time/clock.ts'

/** Tracks background tasks, so that shutdown can wait for them. */
export class TaskTracker {
  readonly #work = new Set<Promise<unknown>>()

  get size(): number {
    return this.#work.size
  }

  /** Tracks a background task until it finishes. The promise must never reject. */
  add(work: Promise<unknown>): void {
    this.#work.add(work)
    void work.then(() => this.#work.delete(work))
  }

  /** Resolves when all tracked background tasks have finished, or after `msMax` ms. */
  async settled(clock: Pick<Clock, 'after'>, msMax: number): Promise<void> {
    let timedOut = false
    let cancel = () => {}
    const overdue = new Promise<void>((resolve) => {
      cancel = clock.after(msMax, () => {
        timedOut = true
        resolve()
      })
    })
    // Loop, because tasks may be added while waiting.
    while (this.#work.size > 0 && !timedOut) await Promise.race([Promise.all(this.#work), overdue])
    cancel()
  }
}
