import type { Message } from '../../domain/message.ts'
import { exceeds, THRESHOLD_DEFAULTS } from '../../domain/thresholds.ts'

export const LIVE_TOPICS_MAX = THRESHOLD_DEFAULTS.liveTopicsMax

/**
 * The latest live message on each topic, while a subscriber receives retained messages. It keeps an older retained
 * message from following a newer message.
 *
 * The least recently updated topic is evicted, because subsequent pages contain that topic's current retained message.
 * That is not true of the pages that have been read already, so their topics are pinned.
 */
export class LiveTopics<Latest extends { timestamp: number } = { timestamp: number }> extends Map<string, Latest> {
  readonly #pinned = new Set<ReadonlySet<string>>()

  /** Returns the timestamp of a topic's latest live message, or 0. */
  timestampOf(topic: string): number {
    return this.get(topic)?.timestamp ?? 0
  }

  /** Records a live message. Returns the topic that was evicted for it, or null. */
  note(topic: string, latest: Latest): string | null {
    if (latest.timestamp < this.timestampOf(topic)) return null
    this.#setNewest(topic, latest)
    if (!exceeds('liveTopicsMax', this.size)) return null
    for (let left = this.size; left > 0; left--) {
      const [oldest, itsLatest] = this.entries().next().value!
      this.delete(oldest)
      if (!this.#pinned.values().some((topics) => topics.has(oldest))) return oldest
      this.set(oldest, itsLatest)
    }
    return null
  }

  /** Evicts none of a page's topics until the result is called. They then count as just updated. */
  pin(page: readonly Message[]): () => void {
    const topics = new Set(page.map(({ topic }) => topic))
    this.#pinned.add(topics)
    return () => {
      this.#pinned.delete(topics)
      for (const topic of topics) if (this.has(topic)) this.#setNewest(topic, this.get(topic)!)
    }
  }

  async keepDuring(page: readonly Message[], arrival: Promise<unknown> | null): Promise<void> {
    await arrival?.finally(this.pin(page))
  }

  #setNewest(topic: string, latest: Latest): void {
    this.delete(topic)
    this.set(topic, latest)
  }
}
