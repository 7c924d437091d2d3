/**
 * Every MQTT control packet as a plain value, for all that is not on the hot path: CONNECT, SUBSCRIBE and the like,
 * tests, tools, and the client side.
 *
 * Names are the specification's, in camel case. A decoded packet owns its bytes. Reason codes are those of version 5
 * in every version: 3.x return codes exist on the wire only.
 */
import type { QoS } from '../../domain/message.ts'
import type { ProtocolVersion } from './packet-type.ts'

export type UserProperties = [name: string, value: string][]

interface WithUserProperties {
  userProperties?: UserProperties
}

interface WithReasonString extends WithUserProperties {
  reasonString?: string
}

interface WithAuthentication {
  authenticationMethod?: string
  authenticationData?: Buffer
}

/** The properties of an application message. */
export interface MessageProperties extends WithUserProperties {
  payloadFormatIndicator?: number
  /** The Message Expiry Interval in seconds. */
  messageExpiryInterval?: number
  contentType?: string
  responseTopic?: string
  correlationData?: Buffer
}

export interface ConnectProperties extends WithUserProperties, WithAuthentication {
  /** The Session Expiry Interval in seconds. 0xFFFFFFFF means that the session never expires. */
  sessionExpiryInterval?: number
  receiveMaximum?: number
  /** The maximum size in bytes of a whole packet that the sender of this property accepts. */
  maximumPacketSize?: number
  topicAliasMaximum?: number
  requestResponseInformation?: boolean
  requestProblemInformation?: boolean
}

export interface WillProperties extends MessageProperties {
  /** The Will Delay Interval in seconds. */
  willDelayInterval?: number
}

export interface Will {
  topic: string
  payload: Buffer
  qos: QoS
  retain: boolean
  properties: WillProperties
  /**
   * The encoded bytes of those will properties that are forwarded to subscribers (see `stripProperties`). Only decoding
   * a CONNECT sets this field. Encoding one ignores it.
   */
  rawProperties: Uint8Array
}

export interface Connect {
  type: 'connect'
  version: ProtocolVersion
  /** True if the client is another broker that uses Mosquitto's 3.x bridge extension. See {@link BRIDGE_BIT}. */
  bridge: boolean
  clientId: string
  /** The Clean Start flag of MQTT 5, which is called Clean Session in MQTT 3.x. */
  cleanStart: boolean
  keepAliveSeconds: number
  username: string | null
  password: Buffer | null
  will: Will | null
  properties: ConnectProperties
}

export interface ConnackProperties extends WithReasonString, WithAuthentication {
  sessionExpiryInterval?: number
  receiveMaximum?: number
  /** The highest QoS that the server supports: 0 or 1. If the property is absent, it supports QoS 2. */
  maximumQoS?: number
  retainAvailable?: boolean
  maximumPacketSize?: number
  assignedClientIdentifier?: string
  topicAliasMaximum?: number
  wildcardSubscriptionAvailable?: boolean
  subscriptionIdentifiersAvailable?: boolean
  sharedSubscriptionAvailable?: boolean
  /** The keep-alive interval in seconds that the server requires the client to use. */
  serverKeepAlive?: number
  responseInformation?: string
  serverReference?: string
}

export interface Connack {
  type: 'connack'
  sessionPresent: boolean
  reasonCode: number
  properties: ConnackProperties
}

export interface PublishProperties extends MessageProperties {
  topicAlias?: number
  /** The identifiers of the subscriptions that matched the message. Only the server sends them. */
  subscriptionIdentifiers?: number[]
}

export interface Publish {
  type: 'publish'
  /** The topic name, or empty if a topic alias replaces it. */
  topic: string
  payload: Buffer
  qos: QoS
  retain: boolean
  dup: boolean
  /** The packet id, or 0 for QoS 0. */
  packetId: number
  properties: PublishProperties
}

export interface Ack {
  type: 'puback' | 'pubrec' | 'pubrel' | 'pubcomp'
  packetId: number
  reasonCode: number
  properties: WithReasonString
}

export interface SubscribeProperties extends WithUserProperties {
  subscriptionIdentifier?: number
}

export interface Subscription {
  filter: string
  qos: QoS
  noLocal: boolean
  retainAsPublished: boolean
  /**
   * When retained messages are sent for the subscription: 0 at every SUBSCRIBE, 1 only if the subscription is new, 2
   * never.
   */
  retainHandling: number
}

export interface Subscribe {
  type: 'subscribe'
  packetId: number
  subscriptions: Subscription[]
  properties: SubscribeProperties
}

export interface Suback {
  type: 'suback'
  packetId: number
  reasonCodes: number[]
  properties: WithReasonString
}

export interface Unsubscribe {
  type: 'unsubscribe'
  packetId: number
  filters: string[]
  properties: WithUserProperties
}

export interface Unsuback {
  type: 'unsuback'
  packetId: number
  /** One reason code per filter. Empty in MQTT 3.x, whose UNSUBACK carries none. */
  reasonCodes: number[]
  properties: WithReasonString
}

export interface Ping {
  type: 'pingreq' | 'pingresp'
}

export interface DisconnectProperties extends WithReasonString {
  /** A new Session Expiry Interval in seconds. Only a client may send it in DISCONNECT. */
  sessionExpiryInterval?: number
  /** Another server that the client should use. Only a server may send it in DISCONNECT. */
  serverReference?: string
}

export interface Disconnect {
  type: 'disconnect'
  reasonCode: number
  properties: DisconnectProperties
}

export interface AuthProperties extends WithReasonString, WithAuthentication {}

export interface Auth {
  type: 'auth'
  reasonCode: number
  properties: AuthProperties
}

export type Packet =
  Connect | Connack | Publish | Ack | Subscribe | Suback | Unsubscribe | Unsuback | Ping | Disconnect | Auth

/** Why a packet was refused. The connection closes after it; `message` is for logs and the reason string. */
export interface DecodeError {
  type: 'error'
  reasonCode: number
  message: string
  /**
   * For a refused CONNECT, the protocol version in which to send a CONNACK with `reasonCode` before closing, or 0 to
   * close without one. Always 0 for other packets.
   */
  connackVersion: ProtocolVersion | 0
}
