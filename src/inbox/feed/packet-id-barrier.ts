import type { FeedSink, SessionHandle } from '../contract.ts'

interface MemberFeed {
  lost(reason: Parameters<FeedSink['lost']>[0]): void
}

/**
 * Keeps a reconnected client from being sent a packet id that is still in use.
 *
 * The connection has one reader (feed) for each of its shared subscriptions. While a feed opens, it may resend messages
 * with their packet ids from before the reconnect. So no new packet id is allocated until all feeds are open.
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
   * Records that the reader (feed) of one shared subscription has finished opening. Call it only after the feed has
   * resent its unacknowledged messages, so that their packet ids are not allocated again.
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
