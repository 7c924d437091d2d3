import type { TenantSettings } from '../../plugin/index.ts'
import { type Connack, type Connect, hasControlCharacters, type ProtocolVersion, REASON } from '../codec/index.ts'

/** The largest packet that MQTT can encode. It applies if the client sets no Maximum Packet Size. */
export const PACKET_BYTES_CEILING = 268_435_460
/** Longer client ids are refused, because client ids are part of storage keys. */
export const CLIENT_ID_BYTES_MAX = 1024

/** What client and broker agreed on at CONNECT. */
export interface Agreement {
  version: ProtocolVersion
  /** True if the CONNECT identified the client as a bridge from another broker. See {@link Connect.bridge}. */
  bridge: boolean
  clientId: string
  /** True if the broker assigned the client id. */
  assigned: boolean
  cleanStart: boolean
  /** Session expiry interval. 0 ends the session with the connection, and 0xFFFFFFFF means never. */
  expirySeconds: number
  /** Enforced keep-alive in seconds; 0 = none. */
  keepAliveSeconds: number
  /** Maximum unacknowledged QoS 1 and 2 publishes that the client may send. */
  receiveMaximum: number
  /** The smallest of the client's Receive Maximum, `sendWindow` and `sendMaximum`. */
  clientReceiveMaximum: number
  /** True if the client or its `sendWindow` states a window, so that the broker estimates none. */
  isWindowStated: boolean
  /** Largest packet that the broker accepts from the client. */
  packetBytesMax: number
  clientPacketBytesMax: number
  topicAliasMax: number
  clientTopicAliasMax: number
  responseInformation: boolean
}

export type Negotiation =
  { result: 'agreed'; agreement: Agreement } | { result: 'refused'; reasonCode: number; reason: string }

/**
 * The inputs to the negotiation of a CONNECT that come from this node, rather than from the client or the tenant's
 * settings.
 */
export interface NodeParameters {
  /** The client id that the broker assigns if the client sent an empty one. */
  assignedClientId: string
  packetBytesMax: number
}

export function isClientId(text: string): boolean {
  return text !== '' && !text.includes('\0') && Buffer.byteLength(text) <= CLIENT_ID_BYTES_MAX
}

/** Checks a CONNECT against the tenant's settings and derives the connection's parameters. */
export function negotiate(connect: Connect, settings: TenantSettings, node: NodeParameters): Negotiation {
  const failure = refusal(connect, settings) ?? controlCharacterRefusal(connect, settings)
  if (failure !== null) return { result: 'refused', ...failure }
  const properties = connect.properties
  const five = connect.version === 5
  const { receiveMaximum = 65_535 } = properties
  return {
    result: 'agreed',
    agreement: {
      version: connect.version,
      bridge: connect.bridge,
      clientId: connect.clientId === '' ? node.assignedClientId : connect.clientId,
      assigned: connect.clientId === '',
      cleanStart: connect.cleanStart,
      expirySeconds: settings.forceTransient ? 0 : sessionExpiry(connect, settings),
      keepAliveSeconds: keepAlive(connect, settings),
      receiveMaximum: settings.receiveMaximum,
      clientReceiveMaximum: Math.min(receiveMaximum, settings.sendWindow || 65_535, settings.sendMaximum),
      isWindowStated: receiveMaximum < 65_535 || settings.sendWindow > 0,
      packetBytesMax: Math.min(settings.packetBytesMax, node.packetBytesMax),
      clientPacketBytesMax: properties.maximumPacketSize ?? PACKET_BYTES_CEILING,
      topicAliasMax: five ? settings.topicAliasMax : 0,
      clientTopicAliasMax: five ? Math.min(properties.topicAliasMaximum ?? 0, settings.topicAliasMax) : 0,

      responseInformation: properties.requestResponseInformation ?? false,
    },
  }
}

function refusal(connect: Connect, settings: TenantSettings): { reasonCode: number; reason: string } | null {
  const enabled = { 3: settings.mqtt31Enabled, 4: settings.mqtt311Enabled, 5: settings.mqtt5Enabled }
  if (!enabled[connect.version]) {
    return {
      reasonCode: REASON.UNSUPPORTED_PROTOCOL_VERSION,
      reason: "The client's MQTT protocol version is not enabled",
    }
  }
  if (connect.clientId === '' && (connect.version === 3 || (connect.version === 4 && !connect.cleanStart))) {
    // MQTT 3.1.1 allows an empty client id only with Clean Session [MQTT-3.1.3-8]. MQTT 3.1 requires 1 to 23
    // characters.
    return {
      reasonCode: REASON.CLIENT_IDENTIFIER_NOT_VALID,
      reason: 'A persistent session requires a non-empty client id',
    }
  }
  if (Buffer.byteLength(connect.clientId) > CLIENT_ID_BYTES_MAX || connect.clientId.includes('\0')) {
    return { reasonCode: REASON.CLIENT_IDENTIFIER_NOT_VALID, reason: 'The client id is too long' }
  }
  const will = connect.will
  if (will === null) return null
  if (will.qos > settings.maximumQos) {
    // A will QoS above the server's maximum is refused [MQTT-3.2.2-12].
    return { reasonCode: REASON.QOS_NOT_SUPPORTED, reason: 'The QoS of the will message exceeds the maximum QoS' }
  }
  if (will.retain && !settings.retainEnabled) {
    // A retained will is refused if retain is unavailable [MQTT-3.2.2-13].
    return { reasonCode: REASON.RETAIN_NOT_SUPPORTED, reason: 'A retained will is not supported' }
  }
  if (will.payload.length > settings.willBytesMax) {
    return { reasonCode: REASON.PACKET_TOO_LARGE, reason: 'The will message exceeds the size limit' }
  }
  return null
}

function controlCharacterRefusal(connect: Connect, settings: TenantSettings): ReturnType<typeof refusal> {
  if (!settings.rejectControlCharacters) return null
  const fields = [
    ['client id', connect.clientId, REASON.CLIENT_IDENTIFIER_NOT_VALID],
    ['user name', connect.username ?? '', REASON.BAD_USER_NAME_OR_PASSWORD],
    ['will topic', connect.will?.topic ?? '', REASON.TOPIC_NAME_INVALID],
  ] as const
  for (const [name, text, reasonCode] of fields) {
    if (hasControlCharacters(text))
      return { reasonCode, reason: `The ${name} contains a control character or a non-character` }
  }
  return null
}

function sessionExpiry(connect: Connect, settings: TenantSettings): number {
  if (connect.version === 5) return allowedExpiry(connect.properties.sessionExpiryInterval ?? 0, settings)
  return connect.cleanStart ? 0 : settings.sessionExpirySecondsMax
}

/** Clamps a requested session expiry interval to the tenant's limits. 0 is left unchanged. */
export function allowedExpiry(seconds: number, settings: TenantSettings): number {
  if (seconds === 0) return 0
  return Math.min(Math.max(seconds, settings.sessionExpirySecondsMin), settings.sessionExpirySecondsMax)
}

/** Settings that are announced in CONNACK, so they must not change while the client is connected. */
const ANNOUNCED = [
  'maximumQos',
  'retainEnabled',
  'wildcardSubscriptionEnabled',
  'subscriptionIdentifierEnabled',
  'sharedSubscriptionEnabled',
] as const

/**
 * Returns the settings that apply to an already connected client after its tenant's settings changed from `before` to
 * `now`. The values announced in its CONNACK stay as they were.
 */
export function renewedSettings(before: TenantSettings, now: TenantSettings): TenantSettings {
  if (ANNOUNCED.every((name) => before[name] === now[name])) return now
  return { ...now, ...Object.fromEntries(ANNOUNCED.map((name) => [name, before[name]])) }
}

function keepAlive(connect: Connect, settings: TenantSettings): number {
  const requested = connect.keepAliveSeconds
  if (connect.version < 5) return requested
  if (settings.serverKeepAliveSeconds > 0) return settings.serverKeepAliveSeconds
  if (requested !== 0 && requested < settings.keepAliveSecondsMin) return settings.keepAliveSecondsMin
  if (settings.keepAliveSecondsMax > 0 && (requested === 0 || requested > settings.keepAliveSecondsMax)) {
    return settings.keepAliveSecondsMax
  }
  return requested
}

/**
 * Builds the CONNACK for an accepted CONNECT. For MQTT 5 it includes every property that differs from the protocol
 * default.
 */
export function connack(
  connect: Connect,
  agreement: Agreement,
  settings: TenantSettings,
  result: { sessionPresent: boolean; responseInformation: string | null; authenticationData: Uint8Array | null },
): Connack {
  const packet: Connack = {
    type: 'connack',
    sessionPresent: result.sessionPresent,
    reasonCode: REASON.SUCCESS,
    properties: {},
  }
  if (agreement.version < 5) return packet
  const properties = packet.properties
  if (agreement.expirySeconds !== (connect.properties.sessionExpiryInterval ?? 0)) {
    properties.sessionExpiryInterval = agreement.expirySeconds
  }
  if (agreement.receiveMaximum < 65_535) properties.receiveMaximum = agreement.receiveMaximum
  if (settings.maximumQos < 2) properties.maximumQoS = settings.maximumQos
  if (!settings.retainEnabled) properties.retainAvailable = false
  properties.maximumPacketSize = agreement.packetBytesMax
  if (agreement.assigned) properties.assignedClientIdentifier = agreement.clientId
  if (agreement.topicAliasMax > 0) properties.topicAliasMaximum = agreement.topicAliasMax
  if (!settings.wildcardSubscriptionEnabled) properties.wildcardSubscriptionAvailable = false
  if (!settings.subscriptionIdentifierEnabled) properties.subscriptionIdentifiersAvailable = false
  if (!settings.sharedSubscriptionEnabled) properties.sharedSubscriptionAvailable = false
  if (agreement.keepAliveSeconds !== connect.keepAliveSeconds) properties.serverKeepAlive = agreement.keepAliveSeconds
  if (agreement.responseInformation && result.responseInformation !== null) {
    properties.responseInformation = result.responseInformation
  }
  if (connect.properties.authenticationMethod !== undefined) {
    properties.authenticationMethod = connect.properties.authenticationMethod
    if (result.authenticationData !== null) properties.authenticationData = Buffer.from(result.authenticationData)
  }
  return packet
}

/** Time without a packet after which the client is disconnected: 1.5 times the keep alive [MQTT-3.1.2-22]. */
export function keepAliveTimeoutMs(keepAliveSeconds: number): number {
  return keepAliveSeconds === 0 ? Number.POSITIVE_INFINITY : keepAliveSeconds * 1500
}
