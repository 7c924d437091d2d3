import { NO_BYTES, NO_EXPIRY, type QoS } from '../../domain/message.ts'
import { encodeDisallowed, topicMatches } from '../../domain/topic.ts'
import { encodeForwarded } from '../../mqtt/codec/message-properties.ts'
import type { Publish } from '../../mqtt/codec/packet.ts'
import type { MqttClient, OnPublish, OnUnreadable } from '../../mqtt-client/client.ts'
import type { InboundMessage, OpenContext } from '../contract.ts'
import { type MqttDefinition, remoteFilter } from './definition.ts'
import { TopicMapping } from './mapping.ts'
import { HOPS_MAX, ORIGIN_PROPERTY, originMark, originMarks } from './origin.ts'

/** The Receive Maximum that the bridge announces. */
export const RECEIVE_MAXIMUM = 1024
/**
 * Reads from the remote broker pause when the pending messages exceed this count or size. Receive Maximum is not
 * enough: it does not apply to QoS 0 or MQTT 3.1.1, and it does not limit bytes.
 */
const PENDING_MAX = 2 * RECEIVE_MAXIMUM
const PENDING_BYTES_MAX = 16 * 1024 * 1024

/**
 * The inbound half of an MQTT bridge connection. It publishes each message from the remote broker in this cluster, and
 * acknowledges the message once the cluster has accepted it.
 */
export class Receiver {
  readonly #context: OpenContext<MqttDefinition>
  readonly #client: () => Pick<MqttClient, 'pause' | 'resume' | 'abort'>
  readonly #mapping: TopicMapping
  #warned = false
  #pending = 0
  #pendingBytes = 0
  #paused = false
  #failed = false

  constructor(context: OpenContext<MqttDefinition>, client: () => MqttClient) {
    this.#context = context
    this.#client = client
    this.#mapping = new TopicMapping(context.partition === 0 ? context.connector.definition.in : [], 'in')
  }

  readonly onPublish: OnPublish = (packet, acknowledge) => {
    if (this.#failed) return
    const message = this.#toLocal(packet)
    if (message === null) acknowledge()
    else if (typeof message === 'string') this.#reject(packet, message, acknowledge)
    else this.#track(message, this.#context.receive(message), acknowledge)
  }

  /** Without an acknowledgement, the remote broker would send the same message again after every reconnect. */
  readonly onUnreadable: OnUnreadable = (packet, acknowledge) => {
    if (!this.#failed)
      this.#reject(packet, `Cannot read a message from the remote broker: ${packet.problem}`, acknowledge)
  }

  #reject({ topic, payload }: Pick<Publish, 'topic' | 'payload'>, reason: string, acknowledge: () => void): void {
    const message = { topic, payload, qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY } as const
    this.#track(message, this.#context.reject(message, reason), acknowledge)
  }

  #track(message: InboundMessage, handled: Promise<void>, acknowledge: () => void): void {
    const bytes = message.topic.length + message.properties.length + message.payload.length
    this.#count(1, bytes)
    handled.then(
      () => {
        acknowledge()
        this.#count(-1, -bytes)
      },
      (error: Error) => {
        this.#failed = true
        this.#client().abort(`Cannot publish an inbound message: ${error.message}`)
      },
    )
  }

  /** Converts a PUBLISH from the remote broker to a local message. Returns null to discard it, or the reason for a dead letter. */
  #toLocal(packet: Publish): InboundMessage | string | null {
    const { id, definition } = this.#context.connector
    // Ignore messages on the topic where the bridge announces whether it is connected. After a reconnect, the remote
    // broker may send the bridge its own outdated will on that topic.
    if (definition.stateTopic !== null && packet.topic === encodeDisallowed(definition.stateTopic)) return null
    const mapped = this.#mapping.map(packet.topic)
    if (mapped === null) {
      const isWanted = definition.in.some((rule) => topicMatches(remoteFilter(rule), packet.topic))
      return isWanted ? 'No inbound mapping maps the topic to a valid local topic' : this.#discard(packet)
    }
    const {
      messageExpiryInterval = NO_EXPIRY,
      topicAlias: _,
      subscriptionIdentifiers: __,
      userProperties = [],
      ...properties
    } = packet.properties
    const mark = originMark(id, packet.topic)
    const marks = originMarks(userProperties)
    if (marks.includes(mark)) {
      this.#context.discard(packet, 'loop')
      return null
    }
    if (marks.length >= HOPS_MAX) return `The message has crossed ${HOPS_MAX} bridges: check for a loop`
    return {
      topic: mapped.topic,
      payload: packet.payload,
      qos: Math.min(packet.qos, mapped.rule.qos) as QoS,
      retain: packet.retain && mapped.rule.retain,
      properties: encodeForwarded({ ...properties, userProperties: [...userProperties, [ORIGIN_PROPERTY, mark]] }),
      expirySeconds: messageExpiryInterval,
    }
  }

  /** Discards a message of an obsolete subscription. This is logged only once per connection. */
  #discard({ topic, qos }: Publish): null {
    this.#context.discard({ topic, qos }, 'no-rule')
    const { connector, logger } = this.#context
    const cause = 'Discarding inbound messages that match no "in" mapping of the connector'
    if (!this.#warned) logger.warn({ tenant: connector.tenant, connector: connector.name, topic }, cause)
    this.#warned = true
    return null
  }

  #count(messages: number, bytes: number): void {
    this.#pending += messages
    this.#pendingBytes += bytes
    const full = this.#pending >= PENDING_MAX || this.#pendingBytes >= PENDING_BYTES_MAX
    if (full === this.#paused) return
    this.#paused = full
    if (full) this.#client().pause()
    else this.#client().resume()
  }
}
