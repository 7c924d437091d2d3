import { BrokerError } from '../base/errors.ts'
import type { Clock } from '../base/time/clock.ts'
import { NO_BYTES, NO_EXPIRY } from '../domain/message.ts'
import { isValidTopicName } from '../domain/topic.ts'
import type { MqttParts } from '../mqtt/index.ts'
import type { BrokerAccess } from '../plugin/index.ts'

/** Creates the interface through which plugins publish messages and change routes. */
export function brokerAccess(dependencies: Pick<MqttParts, 'router' | 'dist' | 'hlc'>, clock: Clock): BrokerAccess {
  const { router, dist, hlc } = dependencies
  const timestamp = () => hlc.next(clock.now())
  return {
    publish(tenant, topic, payload) {
      if (!isValidTopicName(topic)) {
        const text = 'Cannot publish: a topic must not be empty, contain +, # or U+0000, or exceed 65,535 bytes'
        return Promise.reject(new BrokerError('INVALID_ARGUMENT', text))
      }
      const plain = { qos: 0, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, publisher: '' } as const
      return router.publish('plugin', tenant, { topic, payload, ...plain, timestamp: timestamp() })
    },
    route({ op, tenant, filter, broker, receiver, incarnation = timestamp() }) {
      return dist.change({ op, tenant, filter, receiver: { kind: 'plugin', broker, receiver }, incarnation })
    },
  }
}
