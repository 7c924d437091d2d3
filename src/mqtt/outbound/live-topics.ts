/** Maximum number of topics that are tracked for one subscriber. */
export const LIVE_TOPICS_MAX = 10_000

/**
 * The timestamp of the latest live message on each topic, while a subscriber receives retained messages. It keeps an
 * older retained message from following a newer message.
 *
 * The least recently updated topic is evicted, because subsequent pages contain that topic's current retained message.
 */
export class LiveTopics extends Map<string, number> {
  /** Records a live message. Returns the topic that was evicted for it, or null. */
  note(topic: string, timestamp: number): string | null {
    if (timestamp <= (this.get(topic) ?? 0)) return null
    this.delete(topic)
    this.set(topic, timestamp)
    if (this.size <= LIVE_TOPICS_MAX) return null
    const oldest = this.keys().next().value!
    this.delete(oldest)
    return oldest
  }
}
