import type { FeedSink, SessionHandle } from '../contract.ts'

interface MemberFeed {
  lost(reason: Parameters<FeedSink['lost']>[0]): void
}

/**
 * Delays packet id allocation until all shared group feeds of a connection are open. Each feed may resume deliveries
 * whose ids were allocated before the reconnect, and those ids must not be reused.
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
   * Marks a shared subscription feed as open. Call it after the feed has resent its unacknowledged messages, whose
   * packet ids are then known to be in use.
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
   * Runs `work` once all shared subscription feeds of the connection are open, so that it can allocate packet ids
   * safely. Callbacks run in the order in which they were added.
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
