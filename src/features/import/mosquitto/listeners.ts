import { isTls13Suite, TLS_VERSIONS } from '../../../rpc/tls/tls-policy.ts'
import { type ConfigTree, type Conversion, invalidSource, type Subject } from '../conversion.ts'
import { type Binding, bindingsOf } from './addresses.ts'
import { caFileOf, choiceOf, integerOf, pathOf, type Section, wordsOf } from './directives.ts'
import { chainFileOf } from './server-chain.ts'

export interface Listener {
  subject: Subject
  section: Section
  /**
   * The name that this mosquitto listener gets under `mqtt.listeners` in the generated FlockMQ configuration. `config`
   * holds its options.
   */
  name: string
  config: ConfigTree
  /** Set if the listener has an IPv6 address besides the IPv4 address in `config`. */
  ipv6?: Binding | undefined
  /** True if this mosquitto listener authenticates clients by their certificate alone, without a password. */
  certificateLogin: boolean
}

/**
 * The mosquitto directives that restrict a listener in a way that FlockMQ does not support, each with advice for the
 * user. The import disables a listener that has one of them.
 */
const BLOCKERS: Readonly<Record<string, string>> = {
  mount_point: 'FlockMQ has no mount points; put these clients in a tenant of their own',
  psk_hint: 'FlockMQ has no TLS-PSK; use certificates or passwords',
  tls_engine: 'FlockMQ reads private keys only from PEM files',
}
const BLOCKING_FLAGS: Readonly<Record<string, string>> = {
  use_subject_as_username:
    'FlockMQ takes the user from one field of the subject; set tls.userFromCert and adapt the ACL',
  proxy_protocol_v2_require_tls: 'FlockMQ does not check that the proxy used TLS',
}

export function disableListener(listener: Listener, subject: Subject, reason: string, conversion: Conversion): void {
  listener.config.enabled = false
  conversion.note('unconverted', subject, `the listener ${listener.name} is disabled: ${reason}`)
}

/**
 * Converts a mosquitto listener to a FlockMQ listener. If `host` is undefined, it listens on all addresses. If `port`
 * is 0, it is a unix socket and `host` is the socket's path.
 */
export function convertListener(
  { subject, section, port, host }: { subject: Subject; section: Section; port: number; host: string | undefined },
  nameOf: (type: string) => string,
  conversion: Conversion,
): Listener {
  if (port === 0 && host === undefined) throw invalidSource(subject, 'port 0 needs the path of a unix socket')
  const protocolLine = section.take('protocol')
  const protocol = protocolLine ? choiceOf(protocolLine, ['mqtt', 'websockets', 'http_api']) : 'mqtt'
  const secure = section.take('certfile') !== undefined || section.take('keyfile') !== undefined
  const isWebSocket = protocol === 'websockets'
  const type = port === 0 ? 'unix' : isWebSocket ? (secure ? 'wss' : 'ws') : secure ? 'tls' : 'tcp'
  const config: ConfigTree = { type }
  const listener: Listener = { subject, section, name: nameOf(type), config, certificateLogin: false }
  if (port === 0) config.path = host
  else {
    const [binding, ipv6] = bindingsOf({ subject, section, host }, conversion)
    Object.assign(config, binding, { port })
    listener.ipv6 = ipv6
    if (binding === undefined) {
      const reason = "this machine has no address on that interface; set the listener's host"
      disableListener(listener, section.take('bind_interface') ?? subject, reason, conversion)
    }
  }
  if (section.flag('use_username_as_clientid')) config.clientIdFromUser = true
  if (secure) config.tls = convertTls(listener, conversion)
  else {
    const required = section.takeIf('require_certificate', true)
    if (required) disableListener(listener, required, 'it has no certfile and keyfile', conversion)
  }
  if (protocol === 'http_api') disableListener(listener, protocolLine!, "use FlockMQ's own HTTP API", conversion)
  if (isWebSocket && port === 0) disableListener(listener, protocolLine!, 'WebSocket needs a TCP port', conversion)
  else if (isWebSocket) {
    config.path = '*'
    const origins = section.all('websockets_origin').map(({ value }) => value)
    if (origins.length > 0) config.origins = origins
  }
  const limit = section.take('max_connections')
  if (limit && integerOf(limit) > 0) config.connectionsMax = conversion.clamp(limit, integerOf(limit), [1, 10_000_000])
  if (section.take('enable_proxy_protocol')) config.proxyProtocol = 'required'
  for (const [name, reason] of Object.entries(BLOCKERS)) {
    const directive = section.take(name)
    if (directive) disableListener(listener, directive, reason, conversion)
  }
  for (const [name, reason] of Object.entries(BLOCKING_FLAGS)) {
    const directive = section.takeIf(name, true)
    if (directive) disableListener(listener, directive, reason, conversion)
  }
  return listener
}

function convertTls(listener: Listener, conversion: Conversion): ConfigTree {
  const { section, name } = listener
  const path = (directive: string) => {
    const found = section.take(directive)
    return found && pathOf(found, conversion)
  }
  const tls: ConfigTree = { cert: path('certfile'), key: path('keyfile'), ...convertProtocol(section, conversion) }
  if (!section.flag('require_certificate')) {
    tls.chain = chainFileOf(section, `${name}-chain.pem`, conversion)
    for (const unused of section.all('crlfile')) {
      conversion.note('unneeded', unused, 'the listener does not ask for client certificates')
    }
    const identity = section.takeIf('use_identity_as_username', true)
    if (identity) disableListener(listener, identity, 'it needs require_certificate true', conversion)
    return tls
  }
  tls.ca = caFileOf({ file: section.take('cafile'), directory: section.take('capath') }, `${name}-ca.pem`, conversion)
  tls.crl = path('crlfile')
  tls.requireClientCert = true
  listener.certificateLogin = section.flag('use_identity_as_username') === true
  if (listener.certificateLogin) tls.userFromCert = 'cn'
  return tls
}

/** Converts the two cipher lists, and `tls_version`, which is the oldest version that mosquitto 2 accepts. */
function convertProtocol(section: Section, conversion: Conversion): ConfigTree {
  const [older, newer, version] = ['ciphers', 'ciphers_tls1.3', 'tls_version'].map((name) => section.take(name))
  const entriesOf = (list = '') => list.split(/[:,\s]+/).filter((entry) => entry !== '')
  // Node.js has one list, which disables TLS 1.2 if it names only suites of TLS 1.3.
  const olderEntries = entriesOf(older?.value ?? 'DEFAULT').filter((entry) => !isTls13Suite(entry))
  const ciphers = [...olderEntries, ...entriesOf(newer?.value).filter(isTls13Suite)].join(':')
  const tls: ConfigTree = (older ?? newer) && ciphers !== '' ? { ciphers } : {}
  if (older && olderEntries.some((entry) => /^k?(DHE|EDH)/.test(entry))) {
    conversion.note('changed', older, 'its DHE ciphers are not used')
  }
  if (version === undefined) return tls
  const minVersion = TLS_VERSIONS.find((each) => each.toLowerCase() === wordsOf(version)[0])
  if (minVersion !== undefined && (minVersion >= 'TLSv1.2' || ciphers.includes('@SECLEVEL=0'))) {
    return { ...tls, minVersion }
  }
  const advice = 'for older ones, set tls.minVersion, and add @SECLEVEL=0 to tls.ciphers'
  conversion.note('unconverted', version, `clients need TLS 1.2 or later; ${advice}`)
  return tls
}
