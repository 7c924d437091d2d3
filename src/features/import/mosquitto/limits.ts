import { type Conversion, invalidSource, PACKET_BYTES } from '../conversion.ts'
import { type Directive, integerOf, type Section, wordsOf } from './directives.ts'
import type { Listener } from './listeners.ts'

const TENANT = 'tenants.default'
const NEVER_EXPIRES = 0xffffffff
/** The allowance for everything but the payload, when a limit on payloads becomes a limit on packets. */
const HEADER_BYTES = 64 * 1024
const UNIT_SECONDS: Readonly<Record<string, number>> = { h: 3600, d: 86_400, w: 604_800, m: 2_592_000, y: 31_536_000 }

/**
 * The mosquitto limits for which 0 means "no limit". Each row has the mosquitto directive, the equivalent FlockMQ
 * setting and that setting's allowed values.
 */
const LIMITS: readonly (readonly [directive: string, key: string, range: readonly [number, number]])[] = [
  ['max_inflight_messages', `${TENANT}.sendMaximum`, [1, 65_535]],
  ['max_inflight_messages', `${TENANT}.receiveMaximum`, [1, 65_535]],
  ['global_max_connections', 'mqtt.limits.connectionsMax', [1, 10_000_000]],
]

const QUEUE_LIMITS: typeof LIMITS = [
  ['max_queued_messages', `${TENANT}.queueMessagesMax`, [1, 10_000_000]],
  ['max_queued_bytes', `${TENANT}.queueBytesMax`, [64 * 1024, 64 * 1024 ** 3]],
]

/** The tenant settings whose FlockMQ default would refuse, drop or merge something that mosquitto does not. */
const MOSQUITTO_DEFAULTS = {
  topicLevelsMax: 201,
  payloadFormatValidation: false,
  overlappingSubscriptions: 'copy-each',
} as const

/**
 * Converts mosquitto's limits to FlockMQ settings. If FlockMQ's default for a limit is stricter than mosquitto's
 * default, the output sets mosquitto's default explicitly.
 */
export function convertLimits(global: Section, listeners: readonly Listener[], conversion: Conversion): void {
  for (const [key, value] of Object.entries(MOSQUITTO_DEFAULTS)) conversion.set(`${TENANT}.${key}`, value)
  for (const [name, key, range] of LIMITS) {
    const directive = global.take(name)
    if (directive === undefined) continue
    const value = integerOf(directive)
    conversion.set(key, value > 0 ? conversion.clamp(directive, value, range) : range[1])
  }
  for (const [name, key, range] of QUEUE_LIMITS) {
    const directive = global.take(name)
    if (directive === undefined || integerOf(directive) <= 0) continue
    conversion.set(key, conversion.clamp(directive, integerOf(directive), range))
    conversion.set(`${TENANT}.queueDropPolicy`, 'newest')
  }
  convertPacketSize(global, conversion)
  const expiry = global.take('persistent_client_expiration')
  if (expiry) conversion.set(`${TENANT}.sessionExpirySecondsMax`, secondsOf(expiry))
  if (global.flag('queue_qos0_messages')) conversion.set(`${TENANT}.queueQos0`, true)
  if (global.flag('retain_available') === false) conversion.set(`${TENANT}.retainEnabled`, false)
  const ofListeners = (name: string) => listeners.map(({ section }) => section.take(name))
  convertHighest(ofListeners('max_qos'), { key: 'maximumQos', byDefault: 2, max: 2 }, conversion)
  convertHighest(ofListeners('max_topic_alias'), { key: 'topicAliasMax', byDefault: 10, max: 65_535 }, conversion)
  const keepAlive = global.take('max_keepalive')
  if (keepAlive && integerOf(keepAlive, [0, 65_535]) > 0) {
    conversion.set(`${TENANT}.keepAliveSecondsMax`, integerOf(keepAlive))
    const text = 'MQTT 3.x clients with a longer or disabled keep-alive are accepted'
    conversion.note('permissive', keepAlive, text)
  }
  for (const name of ['memory_limit', 'max_inflight_bytes', 'global_max_clients']) {
    const limit = global.take(name)
    if (limit && integerOf(limit) > 0) conversion.note('permissive', limit, "FlockMQ's own mqtt.limits apply instead")
  }
  const sys = global.take('sys_interval')
  if (sys === undefined || integerOf(sys) > 0) conversion.set('mqtt.sys.enabled', true)
  if (sys && integerOf(sys) > 0)
    conversion.set('mqtt.sys.periodSeconds', conversion.clamp(sys, integerOf(sys), [1, 3600]))
}

function convertPacketSize(global: Section, conversion: Conversion): void {
  const limits = ['max_packet_size', 'message_size_limit'].flatMap((name) => {
    const directive = global.take(name)
    if (directive === undefined || integerOf(directive) <= 0) return []
    const headerBytes = name === 'message_size_limit' ? HEADER_BYTES : 0
    const bytes = integerOf(directive) + headerBytes
    if (bytes > PACKET_BYTES[1]) {
      conversion.note('unconverted', directive, `FlockMQ refuses packets above ${PACKET_BYTES[1]} bytes`)
      return []
    }
    if (headerBytes > 0) {
      const text = `the limit applies to the whole packet, so it is raised by ${headerBytes} bytes for the topic and properties`
      conversion.note('permissive', directive, text)
    }
    return [conversion.clamp(directive, bytes, PACKET_BYTES)]
  })
  const bytes = Math.min(PACKET_BYTES[1], ...limits)
  conversion.set('mqtt.limits.packetBytesMax', bytes)
  conversion.set(`${TENANT}.packetBytesMax`, bytes)
}

/**
 * Converts a per-listener mosquitto limit, whose default is `byDefault`, to the tenant setting `key`. The setting applies
 * to all listeners, so it gets the highest of their values, which disconnects no client.
 */
function convertHighest(
  directives: readonly (Directive | undefined)[],
  { key, byDefault, max }: { key: string; byDefault: number; max: number },
  conversion: Conversion,
): void {
  if (!directives.some(Boolean)) return
  const values = directives.map((directive) => (directive ? integerOf(directive, [0, max]) : byDefault))
  const highest = Math.max(...values)
  conversion.set(`${TENANT}.${key}`, highest)
  for (const [index, directive] of directives.entries()) {
    if (directive === undefined || values[index] === highest) continue
    conversion.note('permissive', directive, `the highest value of all listeners, ${highest}, applies`)
  }
}

function secondsOf(directive: Directive): number {
  const [, count, unit] = /^(\d{1,9})([hdwmy])$/.exec(wordsOf(directive)[0]!) ?? []
  if (!(Number(count) > 0)) throw invalidSource(directive, 'expected a positive number followed by h, d, w, m or y')
  return Math.min(NEVER_EXPIRES, Number(count) * UNIT_SECONDS[unit!]!)
}
