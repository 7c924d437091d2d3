import type { QoS } from '../../domain/message.ts'
import type { Permissions, PublishDecision } from '../../plugin/index.ts'

/** Maximum number of authorized topics that are cached per connection and QoS. */
const TOPICS_MAX = 128

/**
 * Authorizes a client's publishes and caches the granted topics, so that a repeated topic is checked only once. A new
 * instance replaces this one when the ACL changes.
 */
export class PublishAuthorizer {
  readonly permissions: Permissions
  /** Cache of the topics on which this client has already been authorized to publish. There is one set per QoS. */
  readonly #granted = [new Set<string>(), new Set<string>(), new Set<string>()] as const

  constructor(permissions: Permissions) {
    this.permissions = permissions
  }

  check(topic: string, qos: QoS, retain: boolean): PublishDecision | Promise<PublishDecision> {
    const granted = this.#granted[qos]
    if (!retain && granted.has(topic)) return true
    const decision = this.permissions.publish(topic, qos, retain)
    if (decision === true && !retain) {
      if (granted.size >= TOPICS_MAX) granted.clear()
      granted.add(topic)
    }
    return decision
  }
}
