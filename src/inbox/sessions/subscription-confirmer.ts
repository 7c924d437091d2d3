import type { SessionHandle } from '../contract.ts'
import type { SessionFeed } from '../feed/session-feed.ts'
import type { DelayedWriter } from '../feed/types.ts'

interface Options {
  feedOf(owner: SessionHandle): SessionFeed | undefined
  tickLater(lazy: DelayedWriter): void
  send(owner: SessionHandle, filters: readonly string[]): void
}

interface Waiting {
  owner: SessionHandle
  filters: string[]
  /**
   * The sequence number of the command that deletes the session's acknowledged messages from its queue. The new
   * subscriptions are marked as complete only after that command.
   */
  trim: number
}

/**
 * Marks a persistent session's new subscription as complete, once it is in the routing table and its retained messages
 * are sent. Until then it is stored as pending, and after a crash both steps are repeated when the client reconnects.
 * Nothing waits for these confirmations, so many share one Raft log entry.
 *
 * A confirmation is written only after previously acknowledged messages are deleted from the session's queue. Otherwise
 * a crash could redeliver an outdated retained message, and the newer one would not be sent again after it.
 */
export class SubscriptionConfirmer implements DelayedWriter {
  readonly #options: Options
  /**
   * The new subscriptions that are still stored as pending, by connection id. The Raft command that confirms them has
   * not been proposed yet.
   */
  readonly #waiting = new Map<string, Waiting>()

  constructor(options: Options) {
    this.#options = options
  }

  add(owner: SessionHandle, filters: readonly string[]): void {
    const trim = this.#options.feedOf(owner)?.nextTrim ?? 0
    const waiting = this.#waiting.get(owner.connection)
    if (waiting === undefined) this.#waiting.set(owner.connection, { owner, filters: [...filters], trim })
    else {
      waiting.filters.push(...filters)
      waiting.trim = trim
    }
    this.#options.tickLater(this)
  }

  /**
   * Immediately writes the delayed commands that mark a connection's new subscriptions as complete in its stored
   * session. Call it before the connection changes its subscriptions or detaches from the session.
   */
  flush({ connection }: SessionHandle): void {
    const waiting = this.#waiting.get(connection)
    if (waiting === undefined) return
    this.#waiting.delete(connection)
    this.#options.send(waiting.owner, waiting.filters)
  }

  flushIfTrimmed(owner: SessionHandle): void {
    const trim = this.#waiting.get(owner.connection)?.trim ?? 0
    if ((this.#options.feedOf(owner)?.trimmed ?? trim) >= trim) this.flush(owner)
  }

  tick(): void {
    for (const { owner } of [...this.#waiting.values()]) this.flushIfTrimmed(owner)
    if (this.#waiting.size > 0) this.#options.tickLater(this)
  }
}
