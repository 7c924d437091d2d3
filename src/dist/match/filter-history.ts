/**
 * Remembers what the changed subscriptions of one filter were before, so that each open walk can read them as they were
 * when it began. It exists only while the filter has walks. All of them share it, so a change is stored at most once.
 */

import { Fifo } from '../../base/collections/fifo.ts'
import { SortedMap } from '../../base/collections/sorted-map.ts'

/** A session's subscription to the filter. `options` are packed. */
export interface RouteValue {
  readonly incarnation: number
  readonly options: number
}

/** A point in the history: the number of changes that were recorded before it. */
export interface HistoryMark {
  readonly version: number
}

interface Change {
  readonly version: number
  readonly before: RouteValue | null
}

/** Each new record deletes this many obsolete ones, so that they shrink without a long step. */
const PRUNED_PER_RECORD = 2

export class FilterHistory {
  /** The changes of each session, oldest first. */
  readonly #changes = new SortedMap<string, Change[]>((a, b) => (a < b ? -1 : a > b ? 1 : 0))
  /** The session of each change, oldest first. */
  readonly #log = new Fifo<string>()
  /** The marks of the open walks, oldest first. */
  readonly #marks = new Set<HistoryMark>()
  #version = 0
  #newestMark = 0

  get isUnused(): boolean {
    return this.#marks.size === 0
  }

  /** The number of stored changes. */
  get size(): number {
    return this.#log.length
  }

  mark(): HistoryMark {
    const mark = { version: this.#version }
    this.#marks.add(mark)
    this.#newestMark = mark.version
    return mark
  }

  release(mark: HistoryMark): void {
    this.#marks.delete(mark)
  }

  /** Records a change of a session's subscription. `before` is null if it had none. */
  record(session: string, before: RouteValue | null): void {
    this.#prune()
    const changes = this.#changes.get(session) ?? []
    // A walk needs only the first change after its mark.
    if (changes.length > 0 && changes.at(-1)!.version >= this.#newestMark) return
    this.#changes.set(session, [...changes, { version: this.#version++, before }])
    this.#log.push(session)
  }

  /** Returns the first `limit` sessions after `after` that have recorded changes, in order. */
  sessionsAfter(after: string, limit: number): string[] {
    return this.#changes.keysAfter(after, limit)
  }

  /** Returns the subscription that a session had at `mark`, given its `current` one. Null stands for none. */
  valueAt(mark: HistoryMark, session: string, current: RouteValue | null): RouteValue | null {
    const change = this.#changes.get(session)?.find(({ version }) => version >= mark.version)
    return change === undefined ? current : change.before
  }

  #prune(): void {
    const [oldest] = this.#marks
    const needed = this.#version - (oldest?.version ?? this.#version)
    for (let i = 0; i < PRUNED_PER_RECORD && this.#log.length > needed; i++) {
      const session = this.#log.shift()!
      const changes = this.#changes.get(session)!
      changes.shift()
      if (changes.length === 0) this.#changes.delete(session)
    }
  }
}
