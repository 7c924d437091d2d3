import { unpooled } from '../../base/bytes/unpooled.ts'
import type { Clock } from '../../base/time/clock.ts'
import { remainingExpirySeconds } from '../../domain/message.ts'
import { PublishOut, publishSize } from '../../mqtt/codec/encode-publish.ts'
import { decodeForwarded, encodeForwarded, type ForwardedProperties } from '../../mqtt/codec/message-properties.ts'
import { hasControlCharacters } from '../../mqtt/codec/utf8.ts'
import type { PeerLimits } from '../../mqtt-client/client.ts'
import type { Connector, OutboundMessage, SendResult } from '../contract.ts'
import type { MqttDefinition } from './definition.ts'
import { TopicMapping } from './mapping.ts'
import { HOPS_MAX, ORIGIN_PROPERTY, originMark, originMarks } from './origin.ts'
import type { Outgoing, Trait } from './retry-state.ts'

const ROUTES_CACHED_MAX = 1024
/** Mosquitto closes the connection at a topic with more levels. */
const TOPIC_LEVELS_MAX = 200

/**
 * How messages on one local topic are published to the remote broker. `mark` is sent as a user property, so that a
 * message that loops back to this broker is recognized.
 */
interface Route {
  topic: Buffer
  qos: number
  retain: boolean
  mark: string
  encodedMark: Uint8Array
  traits: readonly Trait[]
}

/** Turns a bridge's outbound messages into PUBLISH packets that respect the remote broker's announced limits. */
export class PublishBuilder {
  /** The packet that {@link build} made last, and its description. Both objects are reused. */
  readonly packet = new PublishOut()
  readonly outgoing: Outgoing = { id: '', topic: '', bytes: 0, traits: [] }
  readonly #connector: Connector<MqttDefinition>
  readonly #limits: PeerLimits
  readonly #clock: Clock
  readonly #mapping: TopicMapping
  readonly #routes = new Map<string, Route>()

  constructor(connector: Connector<MqttDefinition>, limits: PeerLimits, clock: Clock) {
    this.#connector = connector
    this.#limits = limits
    this.#clock = clock
    const definitions = [connector.definition, ...(connector.formerDefinitions ?? [])]
    this.#mapping = new TopicMapping(
      definitions.flatMap(({ out }) => out),
      'out',
    )
    this.packet.version = connector.definition.protocol === 5 ? 5 : 4
  }

  /**
   * Returns undefined if {@link packet} is ready to send. Otherwise returns the message's final result, for example when
   * it has expired.
   */
  build({ id, message }: OutboundMessage): SendResult | undefined {
    const route = this.#routeOf(message.topic)
    if (route === null) return { rejected: 'No outbound mapping maps the topic to a valid remote topic' }
    const { packet, outgoing } = this
    packet.messageExpirySeconds = remainingExpirySeconds(message, this.#clock.now())
    if (packet.messageExpirySeconds === 0) return null
    outgoing.traits = route.traits
    if (message.properties.length === 0) {
      packet.setForwarded(route.encodedMark)
    } else {
      const properties = decodeForwarded(message.properties)
      const marks = originMarks(properties.userProperties)
      if (marks.includes(route.mark)) return null
      if (marks.length >= HOPS_MAX) return { rejected: `The message has crossed ${HOPS_MAX} bridges: check for a loop` }
      packet.setForwarded(Buffer.concat([message.properties, route.encodedMark]))
      if (packet.version === 5 && hasOddText(properties))
        outgoing.traits = [...route.traits, 'control characters in its properties']
    }
    packet.qos = Math.min(message.qos, route.qos)
    packet.retain = message.retain && route.retain
    packet.setTopic(route.topic)
    packet.setPayload(message.payload)
    const bytes = publishSize(packet)
    outgoing.id = id
    outgoing.topic = message.topic
    outgoing.bytes = bytes
    const bytesMax = Math.min(this.#limits.maximumPacketBytes, this.#connector.definition.packetBytesMax ?? Infinity)
    return bytes > bytesMax
      ? { rejected: `The packet has ${bytes} bytes, but the remote broker accepts at most ${bytesMax}` }
      : undefined
  }

  #routeOf(localTopic: string): Route | null {
    const cached = this.#routes.get(localTopic)
    if (cached !== undefined) return cached
    const mapped = this.#mapping.map(localTopic)
    if (mapped === null) return null
    const { maximumQos, retainAvailable } = this.#limits
    const mark = originMark(this.#connector.id, mapped.topic)
    const route = {
      topic: unpooled(Buffer.from(mapped.topic)),
      qos: Math.min(mapped.rule.qos, maximumQos),
      retain: mapped.rule.retain && retainAvailable,
      mark,
      encodedMark: unpooled(encodeForwarded({ userProperties: [[ORIGIN_PROPERTY, mark]] })),
      traits: traitsOf(mapped.topic),
    }
    if (this.#routes.size >= ROUTES_CACHED_MAX) this.#routes.clear()
    this.#routes.set(localTopic, route)
    return route
  }
}

function traitsOf(topic: string): Trait[] {
  const traits: Trait[] = []
  if (hasControlCharacters(topic)) traits.push('control characters in its topic')
  if (topic.length >= TOPIC_LEVELS_MAX && topic.split('/').length > TOPIC_LEVELS_MAX)
    traits.push('a topic of many levels')
  if (topic.startsWith('$')) traits.push('a topic that starts with $')
  return traits
}

function hasOddText({ contentType = '', responseTopic = '', userProperties = [] }: ForwardedProperties): boolean {
  return (
    hasControlCharacters(contentType) ||
    hasControlCharacters(responseTopic) ||
    userProperties.some(([name, value]) => hasControlCharacters(name) || hasControlCharacters(value))
  )
}
