import type { CommandBatch } from '../../client/transport.ts'
import type { Range } from '../../range/range.ts'
import type { Group } from './raft-group.ts'

/** Timed work is late by this at most: asking for it takes a look at the disk, which not every entry is worth. */
const ASK_MS = 20
/** What was refused is tried again after so long. */
const RETRY_MS = 100

/** What a range's service has to do at its time, while this replica leads. */
export class TimedWork<Command> {
  /** When it is due, ms since 1970; Infinity = none known. */
  dueMs = Number.POSITIVE_INFINITY
  readonly #range: Range<Command, unknown, never, unknown, unknown>
  readonly #group: Group
  /** The service named a time that is past, and had nothing to do. */
  #idle = false
  #askedMs = Number.NEGATIVE_INFINITY
  /** `dueMs` is only when the service is to be asked. */
  #asks = false
  /** It was proposed: there may be more of it. */
  #underWay = false
  #takenMs = 0

  constructor(range: Range<Command, unknown, never, unknown, unknown>, group: Group) {
    this.#range = range
    this.#group = group
  }

  /** Also where the clock was set back since the service was asked: what it said may mean another time now. */
  isDue(nowMs: number): boolean {
    return this.dueMs <= nowMs || nowMs < this.#askedMs
  }

  /** Asks the service when it is due next. */
  schedule(nowMs: number): void {
    this.#askedMs = nowMs
    this.#asks = false
    const dueMs = this.#group.leads ? this.#range.nextDueMs() : null
    this.dueMs = dueMs ?? Number.POSITIVE_INFINITY
    // Where the service names a time that is past but has nothing to do, it is not asked in a circle.
    if (this.#idle && this.dueMs <= nowMs) this.dueMs = nowMs + 1_000
    this.#idle = false
  }

  /** An entry may have brought some: the service is asked, but not for every entry. */
  scheduleSoon(nowMs: number): void {
    const asks = this.#underWay || Math.abs(nowMs - this.#askedMs) >= ASK_MS
    this.#underWay = false
    if (asks) return this.schedule(nowMs)
    const askMs = this.#askedMs + ASK_MS
    if (!this.#group.leads || askMs >= this.dueMs) return
    this.dueMs = askMs
    this.#asks = true
  }

  /** This replica leads no more. */
  stop(): void {
    this.dueMs = Number.POSITIVE_INFINITY
  }

  /** What became of that which was taken: while the leadership is being handed over, which may fail, nothing is proposed. */
  readonly answered = (error: Error | null): void => {
    if (error !== null && this.#group.leads) this.dueMs = Math.min(this.dueMs, this.#takenMs + RETRY_MS)
  }

  /** What is due now; null: nothing. */
  take(nowMs: number, commandsMax: number): CommandBatch<Command> | null {
    if (!this.isDue(nowMs)) return null
    if (this.#asks) {
      this.schedule(nowMs)
      if (!this.isDue(nowMs)) return null
    }
    const commands = this.#range.due(nowMs, commandsMax)
    this.dueMs = Number.POSITIVE_INFINITY
    if (commands.length === 0) {
      this.#idle = true
      this.schedule(nowMs)
      return null
    }
    this.#underWay = true
    this.#takenMs = nowMs
    const run = { stream: '', previous: 0, first: 0, count: commands.length, answered: 0 }
    // As applied: what it is due by was read so, and it is checked so.
    const { id, epoch } = this.#range.latest
    return { range: id, epochVersion: epoch.version, run, keys: [], commands, bytes: 0, early: false }
  }
}
