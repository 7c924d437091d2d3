import type { FeedSink, SessionHandle } from '../contract.ts'

interface MemberFeed {
  lost(reason: Parameters<FeedSink['lost']>[0]): void
}

/**
 * A feed reads a shared subscription's queue for one connection. When it opens, it may resume deliveries with packet
 * ids from before the reconnect. To avoid reusing those ids, this barrier delays packet id allocation until all of the
 * connection's feeds are open.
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
   * Runs `work` once new packet ids can be allocated safely. Each of the connection's shared subscriptions must first
   * resume its unacknowledged messages, because their ids are already in use. Callbacks run in the order in which they
   * were added.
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
