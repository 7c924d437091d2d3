import type { FeedSink, SessionHandle } from '../contract.ts'

interface MemberFeed {
  lost(reason: Parameters<FeedSink['lost']>[0]): void
}

/**
 * Keeps a reconnected client from being sent a packet id that is still in use. Its shared subscriptions may resend
 * messages with their old packet ids, so no new id is allocated until all of them have resumed.
 */
export class PacketIdBarrier<Feed extends MemberFeed> {
  readonly owner: SessionHandle
  readonly feeds = new Set<Feed>()
  readonly #opening = new Set<Feed>()
  #waiting: (() => void)[] = []

  constructor(owner: SessionHandle) {
    this.owner = owner
  }

  lost(reason: Parameters<FeedSink['lost']>[0]): void {
    for (const feed of [...this.feeds]) feed.lost(reason)
  }

  add(feed: Feed): void {
    this.feeds.add(feed)
    this.#opening.add(feed)
  }

  /**
   * Records that one of the client's shared subscriptions has resent its unacknowledged messages. Do not call it
   * earlier, because their packet ids could then be allocated again.
   */
  opened(feed: Feed): void {
    this.#opening.delete(feed)
    this.#run()
  }

  remove(feed: Feed): void {
    this.feeds.delete(feed)
    this.opened(feed)
  }

  /**
   * Runs `work` once the client's shared subscriptions have resumed their unacknowledged messages. Before that, a newly
   * allocated packet id could collide with one of theirs. Callbacks run in the order in which they were added.
   */
  whenOpen(work: () => void): void {
    this.#waiting.push(work)
    this.#run()
  }

  #run(): void {
    if (this.#opening.size > 0) return
    const waiting = this.#waiting
    this.#waiting = []
    for (const work of waiting) work()
  }
}
