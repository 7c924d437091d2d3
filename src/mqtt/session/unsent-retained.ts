import type { FeedEntry } from '../../inbox/index.ts'

interface Unsent {
  readonly entry: FeedEntry
  /** The newer QoS 0 messages on its topic that follow it in the connection's order. */
  newer: WeakSet<FeedEntry> | null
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
      for (const each of earlier)
        if (each.entry.message!.timestamp <= timestamp) each.newer = (each.newer ?? new WeakSet()).add(entry)
  }

  /** Call this when a QoS 0 message has been sent. One that is dropped overtakes nothing. */
  sent(entry: FeedEntry): void {
    for (const each of this.#byTopic.get(entry.message!.topic) ?? [])
      if (each.newer?.has(entry)) each.isOvertaken = true
  }

  /** Call this right before an entry is sent. Returns true if it must be skipped. */
  take(entry: FeedEntry): boolean {
    const { topic } = entry.message!
    const unsent = this.#byTopic.get(topic) ?? []
    const at = unsent.findIndex((each) => each.entry === entry)
    if (at < 0) return false
    if (unsent.length === 1) this.#byTopic.delete(topic)
    return unsent.splice(at, 1)[0]!.isOvertaken
  }
}
