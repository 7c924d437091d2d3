import type { FeedEntry } from '../../inbox/index.ts'

interface Unsent {
  readonly entry: FeedEntry
  /** The first newer QoS 0 message on its topic that follows it in the connection's order. */
  newer: FeedEntry | null
  isOvertaken: boolean
}

/**
 * The retained messages that a session's queue has delivered, but that still wait for the client's window. A QoS 0
 * message can pass them there. If it is a newer one on the same topic, the retained message must be skipped.
 */
export class UnsentRetained {
  readonly #byTopic = new Map<string, Unsent[]>()

  get isEmpty(): boolean {
    return this.#byTopic.size === 0
  }

  /** Call this for each entry of the session's feed, in the order in which they should be sent. */
  add(entry: FeedEntry): void {
    if (entry.message === null) return
    const { topic, timestamp } = entry.message
    const earlier = this.#byTopic.get(topic) ?? []
    if (entry.standing) this.#byTopic.set(topic, [...earlier, { entry, newer: null, isOvertaken: false }])
    else if (entry.qos === 0)
      for (const each of earlier) if (each.entry.message!.timestamp <= timestamp) each.newer ??= entry
  }

  /** Call this right before an entry is sent. Returns true if it must be skipped. */
  take(entry: FeedEntry): boolean {
    const { topic } = entry.message!
    const unsent = this.#byTopic.get(topic) ?? []
    for (const each of unsent) each.isOvertaken ||= each.newer === entry
    const at = unsent.findIndex((each) => each.entry === entry)
    if (at < 0) return false
    if (unsent.length === 1) this.#byTopic.delete(topic)
    return unsent.splice(at, 1)[0]!.isOvertaken
  }
}
