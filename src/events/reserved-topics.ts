import type { TenantId } from '../domain/ids.ts'
import { topicMatches } from '../domain/topic.ts'
import type { TopicSink } from './sinks/topic.ts'

/**
 * Clients are allowed to publish to `$SYS` topics only if they match this filter. mosquitto bridges report their
 * connection state on these topics, also by will message. FlockMQ itself does not use them.
 */
const BRIDGE_STATE = '$SYS/broker/connection/+/state'

/**
 * The topics on which the broker publishes statistics and events. No client may publish there, regardless of its
 * permissions, so that subscribers can trust them.
 */
export class ReservedTopics {
  readonly #sinks: readonly TopicSink[]

  /**
   * @param sinks the components on this node that publish broker events to MQTT topics. `$events` is reserved even if
   * there are none, because other nodes may publish events there.
   */
  constructor(sinks: readonly TopicSink[] = []) {
    this.#sinks = sinks
  }

  has(tenant: TenantId, topic: string): boolean {
    if (topic.startsWith('$')) {
      if (topicMatches('$SYS/#', topic)) return !topicMatches(BRIDGE_STATE, topic)
      if (topicMatches('$events/#', topic)) return true
    }
    for (const sink of this.#sinks) if (sink.publishesTo(tenant, topic)) return true
    return false
  }
}
