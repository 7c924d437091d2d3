import type { Owner } from './contract.ts'
import type { Lazy } from './feed/scheduler.ts'
import type { QueueFeed } from './feed/session-feed.ts'

interface Options {
  feedOf(owner: Owner): QueueFeed | undefined
  tickLater(lazy: Lazy): void
  send(owner: Owner, filters: readonly string[]): void
}

interface Waiting {
  owner: Owner
  filters: string[]
  /** See {@link QueueFeed.nextTrim}. */
  trim: number
}

/**
 * Filters whose routes are made, and whose retained messages are sent, to be marked so. Nobody waits for that, so that
 * those of many sessions share an entry of the log. One that is never marked is routed again when its session is attached,
 * and what is retained is read again.
 *
 * A mark goes behind the trim of what was acknowledged before it. Among that may be retained messages that were not sent,
 * since newer ones had come: should they come again after a crash, what is newer must follow.
 */
export class Confirms implements Lazy {
  readonly #options: Options
  /** By connection. */
  readonly #waiting = new Map<string, Waiting>()

  constructor(options: Options) {
    this.#options = options
  }

  add(owner: Owner, filters: readonly string[]): void {
    const trim = this.#options.feedOf(owner)?.nextTrim ?? 0
    const waiting = this.#waiting.get(owner.connection)
    if (waiting === undefined) this.#waiting.set(owner.connection, { owner, filters: [...filters], trim })
    else {
      waiting.filters.push(...filters)
      waiting.trim = trim
    }
    this.#options.tickLater(this)
  }

  /** The connection changes its filters, or goes: what it has put off goes before. */
  flush({ connection }: Owner): void {
    const waiting = this.#waiting.get(connection)
    if (waiting === undefined) return
    this.#waiting.delete(connection)
    this.#options.send(waiting.owner, waiting.filters)
  }

  tick(): void {
    for (const { owner, trim } of [...this.#waiting.values()]) {
      const feed = this.#options.feedOf(owner)
      if (feed === undefined || feed.trimmed >= trim) this.flush(owner)
    }
    if (this.#waiting.size > 0) this.#options.tickLater(this)
  }
}
