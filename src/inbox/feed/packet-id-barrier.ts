import type { FeedSink, SessionHandle } from '../contract.ts'

interface MemberFeed {
  lost(reason: Parameters<FeedSink['lost']>[0]): void
}

/**
 * Delays a connection's packet id allocation until all its readers of shared subscription queues (feeds) are open. Each
 * may resume deliveries whose ids were allocated before the reconnect, and those ids must not be reused.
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
   * Marks a feed (the reader of a shared subscription's queue) as open. Call it after the feed has resent its
   * unacknowledged messages, so that their packet ids are known to be in use.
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
   * Runs `work` once the connection's readers of shared subscription queues (feeds) have all resumed their
   * unacknowledged messages, so that it can allocate packet ids without collisions. Callbacks run in the order in which
   * they were added.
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
