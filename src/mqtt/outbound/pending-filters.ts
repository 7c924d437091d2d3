interface Pending {
  /** The SUBSCRIBEs, reads and retained messages of the filter that have begun and not ended. */
  unfinished: number
  /** What to do with the stored mark afterwards. It is `unchanged` if no SUBSCRIBE has set it. */
  mark: 'unchanged' | 'clear' | 'keep'
}

/**
 * Counts the unfinished work of each filter. A persistent session stores a subscription as pending, and its next
 * connection then starts that work again. All SUBSCRIBEs of a filter share the mark, so the last one clears it.
 */
export class PendingFilters {
  readonly #filters = new Map<string, Pending>()
  readonly #confirm: (filter: string) => void

  constructor(confirm: (filter: string) => void) {
    this.#confirm = confirm
  }

  get isEmpty(): boolean {
    return this.#filters.size === 0
  }

  begin(filter: string): void {
    const pending = this.#filters.get(filter) ?? { unfinished: 0, mark: 'unchanged' }
    pending.unfinished++
    this.#filters.set(filter, pending)
  }

  end(filter: string): void {
    const pending = this.#filters.get(filter)!
    if (--pending.unfinished > 0) return
    this.#filters.delete(filter)
    if (pending.mark === 'clear') this.#confirm(filter)
  }

  /** Returns false if the filter has no unfinished work, so that the caller must confirm it. */
  confirmWhenFinished(filter: string): boolean {
    const pending = this.#filters.get(filter)
    if (pending?.mark === 'unchanged') pending.mark = 'clear'
    return pending !== undefined
  }

  /** Leaves the stored subscription pending, so that the next connection completes it. */
  abandon(filter: string): void {
    const pending = this.#filters.get(filter)
    if (pending !== undefined) pending.mark = 'keep'
  }
}
