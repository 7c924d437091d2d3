import type { Clock } from './clock.ts'

/** Work that nobody waits for, until the process stops. */
export class UnderWay {
  readonly #work = new Set<Promise<unknown>>()

  /** @param work never rejects */
  add(work: Promise<unknown>): void {
    this.#work.add(work)
    void work.then(() => this.#work.delete(work))
  }

  /** Resolves when nothing is under way, or after `msMax`. */
  async settled(clock: Pick<Clock, 'after'>, msMax: number): Promise<void> {
    let isOver = false
    let cancel = () => {}
    const overdue = new Promise<void>((resolve) => {
      cancel = clock.after(msMax, () => {
        isOver = true
        resolve()
      })
    })
    // More may come meanwhile.
    while (this.#work.size > 0 && !isOver) await Promise.race([Promise.all(this.#work), overdue])
    cancel()
  }
}
