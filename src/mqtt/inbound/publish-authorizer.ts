import type { QoS } from '../../base/message.ts'
import type { Permissions, PublishDecision } from '../../plugin/index.ts'

/** Maximum cached topics per connection and QoS. */
const TOPICS_MAX = 128

/**
 * Authorizes a client's publishes and caches the granted topics, so that a repeated topic is checked only once. The
 * owner replaces it when the ACL changes.
 */
export class PublishAuthorizer {
  readonly #permissions: Permissions
  /** Granted topics, indexed by QoS. */
  readonly #granted = [new Set<string>(), new Set<string>(), new Set<string>()] as const

  constructor(permissions: Permissions) {
    this.#permissions = permissions
  }

  check(topic: string, qos: QoS, retain: boolean): PublishDecision | Promise<PublishDecision> {
    const granted = this.#granted[qos]
    if (!retain && granted.has(topic)) return true
    const answer = this.#permissions.publish(topic, qos, retain)
    if (answer === true && !retain) {
      if (granted.size >= TOPICS_MAX) granted.clear()
      granted.add(topic)
    }
    return answer
  }
}
