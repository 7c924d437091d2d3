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
   * Acknowledged messages are deleted from a session's queue by numbered commands. This is the number of the command
   * that must commit before these subscriptions are marked as fully set up.
   */
  trim: number
}

/**
 * Confirms new subscriptions of persistent sessions. A new subscription is first stored as pending. It is confirmed
 * after two steps: its route is added, and its retained messages are sent. If the confirmation is lost, both steps are
 * repeated when the client next connects. Nothing waits for a confirmation, so those of many sessions share one log
 * entry.
 *
 * A confirmation is delayed until the messages acknowledged before it are deleted from the session's queue. These can
 * include an old retained message that was skipped because a newer one had arrived. A crash could put the old message
 * back in the queue. The subscription must then still be pending, so that the newer message is sent after it.
 */
export class SubscriptionConfirmer implements DelayedWriter {
  readonly #options: Options
  /**
   * The pending confirmations, by connection id. Each is a command that marks new subscriptions as fully set up, and
   * has not been proposed to Raft yet.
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
   * Immediately proposes the delayed commands that mark this connection's new subscriptions as fully set up. Call this
   * before the connection changes its subscriptions or detaches from its session.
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
