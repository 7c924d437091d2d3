import type { Message } from '../../domain/message.ts'
import { exceeds, THRESHOLD_DEFAULTS } from '../../domain/thresholds.ts'

export const LIVE_TOPICS_MAX = THRESHOLD_DEFAULTS.liveTopicsMax

/**
 * The timestamp of the latest live message on each topic, while a subscriber receives retained messages. It keeps an
 * older retained message from following a newer message.
 *
 * The least recently updated topic is evicted, because subsequent pages contain that topic's current retained message.
 */
export class LiveTopics extends Map<string, number> {
  /** The topics of each page that has been read and waits for live messages. */
  readonly #kept = new Set<ReadonlySet<string>>()

  /** Records a live message. Returns the topic that was evicted for it, or null. */
  note(topic: string, timestamp: number): string | null {
    if (timestamp <= (this.get(topic) ?? 0)) return null
    this.#setNewest(topic, timestamp)
    if (!exceeds('liveTopicsMax', this.size)) return null
    for (let left = this.size; left > 0; left--) {
      const [oldest, itsTimestamp] = this.entries().next().value!
      if (!this.#isKept(oldest)) {
        this.delete(oldest)
        return oldest
      }
      this.#setNewest(oldest, itsTimestamp)
    }
    return null
  }

  /** Waits for `arrival`, and evicts none of the page's topics meanwhile. They then count as just updated. */
  async keepDuring(page: readonly Message[], arrival: Promise<unknown> | null): Promise<void> {
    if (arrival === null) return
    const topics = new Set(page.map(({ topic }) => topic))
    this.#kept.add(topics)
    await arrival
    this.#kept.delete(topics)
    for (const topic of topics) if (this.has(topic)) this.#setNewest(topic, this.get(topic)!)
  }

  #isKept(topic: string): boolean {
    for (const topics of this.#kept) if (topics.has(topic)) return true
    return false
  }

  #setNewest(topic: string, timestamp: number): void {
    this.delete(topic)
    this.set(topic, timestamp)
  }
}
