import { restoreDefinition } from '../../../connectors/definition.ts'
import { type ConfigTree, type Conversion, invalidSource } from '../conversion.ts'
import { convertTopics } from './bridge-topics.ts'
import { caFileOf, choiceOf, type Directive, integerOf, pathOf, type Section, wordsOf } from './directives.ts'

export interface Bridge {
  /** The `connection` line of `mosquitto.conf` that starts this bridge's section. */
  start: Directive
  section: Section
}

/** Converts a bridge to the connector `name`. mosquitto derives the default client id from `hostName`. */
export function convertBridge(bridge: Bridge, name: string, hostName: string, conversion: Conversion): void {
  const { start, section } = bridge
  const address = section.take('address')
  if (address === undefined) throw invalidSource(start, 'the bridge has no address')
  const rules = convertTopics(section, conversion)
  const tls = convertTls(section, name, conversion)
  const version = section.take('bridge_protocol_version')
  const protocol = version ? choiceOf(version, ['mqttv31', 'mqttv311', 'mqttv50']) : 'mqttv311'
  if (protocol === 'mqttv31')
    conversion.note('unconverted', version!, 'the bridge uses MQTT 3.1.1, which the remote broker must accept')
  const clientId = section.take('remote_clientid')?.value ?? `${hostName}.${wordsOf(start)[0]}`
  const password = section.take('remote_password')
  const config: ConfigTree = {
    type: 'mqtt',
    url: urlsOf(address, tls === undefined ? 'mqtt' : 'mqtts'),
    protocol: protocol === 'mqttv50' ? 5 : '3.1.1',
    clientId,
    username: section.take('remote_username')?.value,
    stateTopic: stateTopicOf(section, clientId, conversion),
    ...convertTiming(section, conversion),
    tls,
    ...rules,
  }
  const psk = section.take('bridge_psk') ?? section.take('bridge_identity')
  if (psk) return conversion.note('unconverted', psk, `the bridge ${name} is left out: FlockMQ has no TLS-PSK`)
  if (rules.in.length + rules.out.length === 0) {
    return conversion.note('unconverted', start, `the bridge ${name} is left out: it has no usable topic`)
  }
  if (password) config.passwordFile = conversion.addFile(`bridge-${name}.password`, `${password.value}\n`)
  conversion.set(`connectors.${name}`, config)
  const { passwordFile: _, ...options } = config
  const definition = restoreDefinition({ ...options, password: password?.value.trim() })
  const localId = section.take('local_clientid')?.value
  const connection =
    localId === undefined && clientId.startsWith(`${hostName}.`) ? clientId.slice(hostName.length + 1) : null
  if (definition)
    conversion.bridges.push({ name, definition, localClientId: localId ?? `local.${clientId}`, connection })
}

function urlsOf(address: Directive, scheme: string): string[] {
  const words = wordsOf(address)
  const comment = words.findIndex((word) => word.startsWith('#'))
  return words.slice(0, comment < 0 ? undefined : comment).map((word) => {
    // Parse the address as mosquitto does: the text after the last colon is always the port. The default port is 1883,
    // even with TLS.
    const colon = word.lastIndexOf(':')
    const host = (colon < 0 ? word : word.slice(0, colon)).replace(/^\[(.*)\]$/, '$1')
    if (!/^[\w.:-]+$/.test(host)) throw invalidSource(address, 'expected HOST or HOST:PORT')
    const port = colon < 0 ? 1883 : integerOf(address, [1, 65_535], word.slice(colon + 1))
    return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`
  })
}

function convertTls(section: Section, name: string, conversion: Conversion): ConfigTree | undefined {
  const cas = { file: section.take('bridge_cafile'), directory: section.take('bridge_capath') }
  const usesSystemCas = section.flag('bridge_tls_use_os_certs') === true
  if (!cas.file && !cas.directory && !usesSystemCas) return undefined
  const insecure = section.takeIf('bridge_insecure', true)
  if (insecure)
    conversion.note('unconverted', insecure, `the host name is checked; set connectors.${name}.tls.serverName`)
  const [cert, key] = ['bridge_certfile', 'bridge_keyfile'].map((each) => section.take(each))
  return {
    ca: caFileOf(cas, `bridge-${name}-ca.pem`, conversion),
    cert: cert && pathOf(cert, conversion),
    key: key && pathOf(key, conversion),
    alpn: section.take('bridge_alpn')?.value,
  }
}

function stateTopicOf(section: Section, clientId: string, conversion: Conversion): string | undefined {
  const topic = section.take('notification_topic')?.value ?? `$SYS/broker/connection/${clientId}/state`
  const localOnly = section.takeIf('notifications_local_only', true)
  if (section.flag('notifications') === false) return undefined
  if (localOnly === undefined) return topic
  conversion.note(
    'unconverted',
    localOnly,
    "the bridge's connection state is not published, because stateTopic cannot publish on the local broker only",
  )
  return undefined
}

function convertTiming(section: Section, conversion: Conversion): ConfigTree {
  const integer = (name: string, range: [number, number]) => {
    const directive = section.take(name)
    return directive && integerOf(directive, range)
  }
  const config: ConfigTree = {
    keepAliveSeconds: Math.max(5, integer('keepalive_interval', [0, 65_535]) ?? 60),
    packetBytesMax: integer('bridge_max_packet_size', [0, 268_435_455]) || undefined,
    sessionExpirySeconds: integer('bridge_session_expiry_interval', [0, 0xffffffff]),
  }
  const clean = section.takeIf('cleansession', true)
  if (clean) {
    config.cleanSession = true
    conversion.note('changed', clean, 'the bridge still queues its outbound QoS 1 messages while it is disconnected')
  }
  const startType = section.take('start_type')
  if (startType && wordsOf(startType)[0] !== 'automatic')
    conversion.note('changed', startType, 'the bridge always connects automatically and stays connected')
  const restart = section.take('restart_timeout')
  if (restart) {
    const [base, cap] = wordsOf(restart).filter((word, index) => index === 0 || /^\d+$/.test(word))
    const ms = (word: string) => 1000 * Math.max(1, integerOf(restart, undefined, word))
    config.retry = { delayMsMin: Math.min(ms(base!), 600_000), delayMsMax: Math.min(ms(cap ?? base!), 3_600_000) }
  }
  return config
}
