import type { TenantId } from '../base/ids.ts'
import { topicMatches } from '../base/topic.ts'
import type { TopicSink } from './sinks/topic.ts'

/** Written by bridges of mosquitto, also as their will; the broker says nothing there. */
const BRIDGE_STATE = '$SYS/broker/connection/+/state'

/**
 * Topics that the broker alone publishes to: figures and events. What a subscriber reads there is the broker's word, so
 * that no client may publish there, whatever its permissions say. Asked once for each topic, not for each message.
 */
export class ReservedTopics {
  readonly #sinks: readonly TopicSink[]

  /** @param sinks those of this node; `$events` is reserved without any, since other nodes may have them */
  constructor(sinks: readonly TopicSink[] = []) {
    this.#sinks = sinks
  }

  has(tenant: TenantId, topic: string): boolean {
    if (topicMatches('$SYS/#', topic)) return !topicMatches(BRIDGE_STATE, topic)
    return topicMatches('$events/#', topic) || this.#sinks.some((sink) => sink.speaksAt(tenant, topic))
  }
}
