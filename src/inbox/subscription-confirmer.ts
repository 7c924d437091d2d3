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
   * The serial number of the command that deletes acknowledged messages from the session's queue. The session's new
   * subscriptions may be marked as fully set up only after that command has committed.
   */
  trim: number
}

/**
 * Confirms new subscriptions of persistent sessions. A subscription is stored as pending until its route is added and
 * its retained messages are sent, and the confirmation clears that mark. Nothing waits for it, so the confirmations of
 * many sessions are batched into one log entry. If one is lost, both steps are repeated when the client next connects.
 *
 * A confirmation is proposed only after the messages that the client acknowledged before it are trimmed from the queue.
 * Those may include retained messages that were skipped because newer ones had arrived. If a crash restored them to the
 * queue, the subscription must still be pending, so that the newer ones are sent after them.
 */
export class SubscriptionConfirmer implements DelayedWriter {
  readonly #options: Options
  /**
   * The commands that will mark new subscriptions as fully set up and that wait to be proposed to Raft, by connection
   * id.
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
   * Proposes now the delayed commands that mark the connection's new subscriptions as fully set up. Call it before the
   * connection changes its subscriptions or detaches from its session.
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
