import type { SessionHandle } from './contract.ts'
import type { SessionFeed } from './feed/session-feed.ts'
import type { DelayedWriter } from './feed/types.ts'

interface Options {
  feedOf(owner: SessionHandle): SessionFeed | undefined
  tickLater(lazy: DelayedWriter): void
  send(owner: SessionHandle, filters: readonly string[]): void
}

interface Waiting {
  owner: SessionHandle
  filters: string[]
  /**
   * These subscriptions may be confirmed only after the messages acknowledged so far are deleted from the session's
   * queue. The commands that delete messages are numbered, and this is the number of the one to wait for.
   */
  trim: number
}

/**
 * Makes subscribing crash-safe for persistent sessions. A new subscription is first stored as pending. Once its route
 * is added and its retained messages are sent, this class stores a confirmation. If that confirmation is lost, both
 * steps are repeated when the client next connects. Nothing waits for confirmations, so many are batched into one Raft
 * log entry.
 *
 * A confirmation also waits until the messages acknowledged before it are deleted from the session's queue. One of them
 * may be an old retained message that was skipped in favour of a newer one. After a crash, that old message could be
 * delivered after all. The subscription must then still be pending, so that the newer message is sent again after it.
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
   * A new subscription is stored as pending until a later command confirms it, and that command is normally delayed.
   * This proposes the connection's delayed confirmations immediately. Call it before the connection changes its
   * subscriptions or detaches from its session.
   */
  flush({ connection }: SessionHandle): void {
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
