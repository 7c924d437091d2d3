import { randomBytes } from 'node:crypto'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { parseYaml, withoutValue } from '../../base/io/yaml-document.ts'
import { isLoopback } from '../../base/net/loopback.ts'
import { type ConfigTree, type Conversion, invalidSource, PACKET_BYTES, type Subject } from './conversion.ts'

const KEYS_MAX = 10_000
const DEPTH_MAX = 16
const SECTIONS = /^(\w+Config|\w+FQN|bootstrap|bgTaskThreads|metricsTags)(\.|$)/
/** BifroMQ's listener types, each with its default port and whether it is enabled by default. */
const LISTENERS = [
  { type: 'tcp', enabled: true, port: 1883 },
  { type: 'tls', enabled: false, port: 1884 },
  { type: 'ws', enabled: true, port: 8080 },
  { type: 'wss', enabled: false, port: 8443 },
]
/** For each FlockMQ node role, the BifroMQ 4 configuration key that enables or disables the equivalent service. */
const ROLES = {
  mqtt: 'mqttServiceConfig.server.enable',
  dist: 'distServiceConfig.worker.enable',
  inbox: 'inboxServiceConfig.store.enable',
  retain: 'retainServiceConfig.store.enable',
  api: 'apiServerConfig.enable',
}

/** The values in BifroMQ's `standalone.yml`, by dotted key. It also tracks which keys the import has not read yet. */
class Settings {
  readonly unread = new Set<string>()
  readonly #file: string
  readonly #values = new Map<string, unknown>()

  constructor(file: string, text: string) {
    this.#file = file
    const { document, problems } = parseYaml(text, { merge: true })
    const invalid = (where: string, message: string) => new BrokerError('CONFIG_INVALID', `${where}: ${message}`)
    if (problems.length > 0) throw invalid(`${file}:${problems[0]!.line}`, `not valid YAML: ${problems[0]!.message}`)
    let content: unknown
    try {
      content = document.toJS({ mapAsMap: true })
    } catch (error) {
      throw invalid(file, `not valid YAML: ${errorMessage(error)}`)
    }
    this.#flatten(content, [])
    if ([...this.unread].some((key) => SECTIONS.test(key))) return
    throw invalid(file, "this is not BifroMQ's standalone.yml: it has no BifroMQ key, such as clusterConfig.env")
  }

  #flatten(value: unknown, path: readonly string[]): void {
    const key = path.join('.')
    if (path.length > DEPTH_MAX || this.#values.size >= KEYS_MAX) {
      throw invalidSource(this.subject(key), `the file has more than ${DEPTH_MAX} levels or ${KEYS_MAX} keys`)
    }
    this.#values.set(key, value)
    if (value instanceof Map) {
      for (const [name, inner] of value) this.#flatten(inner, [...path, withoutValue(String(name))])
    } else if (value !== null && value !== '') this.unread.add(key)
  }

  subject(key: string): Subject {
    return { where: this.#file, name: key }
  }

  has(key: string): boolean {
    return this.#values.has(key)
  }

  text(key: string): string | undefined {
    const value = this.#values.get(key) ?? ''
    if (typeof value === 'object') throw invalidSource(this.subject(key), 'expected a single value')
    this.unread.delete(key)
    return String(value).trim() || undefined
  }

  integer(key: string, max = Number.MAX_SAFE_INTEGER): number | undefined {
    const text = this.text(key)
    if (text === undefined || (/^\d+$/.test(text) && Number(text) <= max))
      return text === undefined ? text : Number(text)
    throw invalidSource(this.subject(key), `expected a whole number from 0 to ${max}`)
  }

  /** BifroMQ reads YAML 1.1, in which yes, no, on and off are booleans too. */
  flag(key: string): boolean | undefined {
    const text = this.text(key)
    if (text === undefined) return undefined
    if (/^(true|yes|on)$/i.test(text)) return true
    if (/^(false|no|off)$/i.test(text)) return false
    throw invalidSource(this.subject(key), 'expected true or false')
  }
}

/** Converts the `standalone.yml` of BifroMQ 3 or 4, whose content is `text`. Throws CONFIG_INVALID if it is invalid. */
export function convertBifromq(file: string, text: string, conversion: Conversion): void {
  const settings = new Settings(file, text)
  const server = settings.has('mqttServerConfig') ? 'mqttServerConfig' : 'mqttServiceConfig.server'
  const roles = Object.entries(ROLES).flatMap(([role, key]) => (settings.flag(key) === false ? [] : [role]))
  if (roles.length < Object.keys(ROLES).length) conversion.set('node.roles', roles)
  convertListeners(settings, server, conversion)
  convertLimits(settings, server, conversion)
  convertPlugins(settings, conversion)
  convertCluster(settings, conversion)
  convertRpc(settings, conversion)
  convertApi(settings, conversion)
  for (const key of settings.unread) {
    if (/Threads$|[pP]ipeline|WAL|EngineConfig\.(?!type|dataPathRoot)|[gG][cC]Interval|^bootstrap$/.test(key)) {
      conversion.note('unneeded', settings.subject(key), "it tunes BifroMQ's threads or storage")
    } else if (/EngineConfig\./.test(key)) {
      conversion.note('unconverted', settings.subject(key), 'one engine holds all data; see store.engine and node.data')
    } else conversion.note('unconverted', settings.subject(key), 'FlockMQ has no equivalent')
  }
}

/**
 * Reads the certificate, key and CA paths from an SSL section of BifroMQ's configuration, and returns them as FlockMQ
 * `tls` options.
 */
function filesOf(
  settings: Settings,
  section: string,
  conversion: Conversion,
): Record<'cert' | 'key' | 'ca', string | undefined> {
  const [cert, key, ca] = ['certFile', 'keyFile', 'trustCertsFile'].map((name) => {
    const written = settings.text(`${section}.${name}`)
    return written && conversion.source.locate(written)
  })
  return { cert, key, ca }
}

function requiresCertificate(settings: Settings, section: string): boolean {
  const mode = settings.text(`${section}.clientAuth`)?.toUpperCase() ?? 'OPTIONAL'
  if (['NONE', 'OPTIONAL', 'REQUIRE'].includes(mode)) return mode === 'REQUIRE'
  throw invalidSource(settings.subject(`${section}.clientAuth`), 'expected NONE, OPTIONAL or REQUIRE')
}

function convertListeners(settings: Settings, server: string, conversion: Conversion): void {
  const defaultHost = settings.text(`${server}.tcpListener.host`) ?? '0.0.0.0'
  for (const { type, enabled, port } of LISTENERS) {
    const section = `${server}.${type}Listener`
    const config: ConfigTree = {
      enabled: settings.flag(`${section}.enable`) ?? enabled,
      type,
      host: settings.text(`${section}.host`) ?? defaultHost,
      port: settings.integer(`${section}.port`, 65_535) ?? port,
      path: type.startsWith('ws') ? settings.text(`${section}.wsPath`) : undefined,
    }
    if (type === 'tls' || type === 'wss') {
      if (!settings.has(section)) continue
      const files = filesOf(settings, `${section}.sslConfig`, conversion)
      config.tls = { ...files, requireClientCert: requiresCertificate(settings, `${section}.sslConfig`) }
      if (config.enabled && (!files.cert || !files.key)) {
        config.enabled = false
        conversion.note('unconverted', settings.subject(section), 'the listener is disabled: set tls.cert and tls.key')
      }
    }
    conversion.set(`mqtt.listeners.${type}`, config)
  }
}

function convertLimits(settings: Settings, server: string, conversion: Conversion): void {
  const limits: [name: string, fallback: number, range: readonly [number, number], keys: string[]][] = [
    ['connTimeoutSec', 20, [1, 300], ['mqtt.limits.connectTimeoutSeconds']],
    ['maxConnPerSec', 2000, [1, 1_000_000], ['mqtt.limits.connectionRatePerSecond']],
    ['maxMsgByteSize', 256 * 1024, PACKET_BYTES, ['mqtt.limits.packetBytesMax', 'tenants.default.packetBytesMax']],
    [
      'maxConnBandwidth',
      512 * 1024,
      [0, 1024 ** 3],
      ['tenants.default.readBytesPerSecondMax', 'tenants.default.writtenBytesPerSecondMax'],
    ],
  ]
  for (const [name, fallback, range, keys] of limits) {
    const source = `${server}.${name}`
    const value = conversion.clamp(settings.subject(source), settings.integer(source) ?? fallback, range)
    for (const key of keys) conversion.set(key, value)
  }
}

function convertPlugins(settings: Settings, conversion: Conversion): void {
  const auth = settings.subject('authProviderFQN')
  if (settings.text(auth.name) === undefined) {
    conversion.set('plugins.auth', 'none')
    conversion.set('plugins.authNone.beyondLoopback', true)
    conversion.note(
      'permissive',
      auth,
      'not set, so every client is accepted; set plugins.auth if a BifroMQ plugin authenticated clients',
    )
  } else {
    conversion.set('plugins.auth', 'builtin')
    conversion.note(
      'unconverted',
      auth,
      'Java plugins cannot run, so all clients are refused; add users or set plugins.auth',
    )
  }
  settings.text('settingProviderFQN')
  const text = "tenant settings are not in this file, and most of FlockMQ's defaults are higher; set them under tenants"
  conversion.note('permissive', settings.subject('settingProviderFQN'), text)
  if (settings.text('resourceThrottlerFQN') !== undefined) {
    conversion.note('permissive', settings.subject('resourceThrottlerFQN'), 'no quotas apply; set them under tenants')
  }
}

function convertCluster(settings: Settings, conversion: Conversion): void {
  const name = settings.text('clusterConfig.env')
  if (name !== undefined && /^[!-~]{1,64}$/.test(name)) conversion.set('cluster.name', name)
  else if (name !== undefined) {
    conversion.note(
      'unconverted',
      settings.subject('clusterConfig.env'),
      'cluster.name takes up to 64 ASCII characters without spaces',
    )
  }
  const host = settings.text('clusterConfig.host')
  const port = settings.integer('clusterConfig.port', 65_535) || undefined
  const seeds = (settings.text('clusterConfig.seedEndpoints') ?? '').split(/[\s,]+/).filter((seed) => seed !== '')
  const domain = settings.text('clusterConfig.clusterDomainName')
  if (domain !== undefined) seeds.push(`${domain}:${port ?? 7946}`)
  if (port !== undefined) conversion.set('cluster.port', port)
  if (host === undefined && port === undefined && seeds.length === 0) return
  conversion.set('cluster.host', host ?? '0.0.0.0')
  conversion.set('cluster.secretFile', conversion.addFile('cluster.secret', `${randomBytes(32).toString('base64')}\n`))
  conversion.note(
    'changed',
    settings.subject('clusterConfig'),
    "nodes need the same secret; copy one node's cluster.secret to the others",
  )
  if (seeds.length === 0) return
  conversion.set('cluster.seeds', seeds)
  const subject = settings.subject(`clusterConfig.${domain === undefined ? 'seedEndpoints' : 'clusterDomainName'}`)
  conversion.note(
    'changed',
    subject,
    'the node waits for a cluster; to form one, set cluster.expect to the number of nodes',
  )
}

function convertRpc(settings: Settings, conversion: Conversion): void {
  const [section, ssl] = settings.has('rpcServerConfig')
    ? ['rpcServerConfig', 'sslConfig']
    : ['rpcConfig', 'serverSSLConfig']
  const port = settings.integer(`${section}.port`, 65_535)
  if (port) conversion.set('rpc.port', port)
  const host = conversion.files.has('cluster.secret') ? settings.text(`${section}.host`) : undefined
  if (host !== undefined) conversion.set('rpc.host', host)
  if (!settings.flag(`${section}.enableSSL`)) return
  const files = filesOf(settings, `${section}.${ssl}`, conversion)
  if (files.cert && files.key && files.ca) conversion.set('rpc.tls', files)
  else
    conversion.note(
      'permissive',
      settings.subject(`${section}.enableSSL`),
      'connections between nodes use no certificates; set all keys of rpc.tls',
    )
}

function convertApi(settings: Settings, conversion: Conversion): void {
  const port = settings.integer('apiServerConfig.httpPort', 65_535)
  if (port !== undefined) conversion.set('api.port', port)
  let host = settings.text('apiServerConfig.host')
  if (settings.flag('apiServerConfig.enableSSL')) {
    const { cert, key } = filesOf(settings, 'apiServerConfig.sslConfig', conversion)
    if (cert && key) conversion.set('api.tls', { cert, key })
    else host = undefined
    if (requiresCertificate(settings, 'apiServerConfig.sslConfig')) {
      const subject = settings.subject('apiServerConfig.sslConfig.clientAuth')
      conversion.note('permissive', subject, 'the API checks tokens, not client certificates')
    }
  }
  const subject = settings.subject('apiServerConfig')
  if (host === undefined || isLoopback(host)) {
    conversion.note(
      'changed',
      subject,
      "FlockMQ's HTTP API has different routes, and listens on loopback; see api.host and api.token",
    )
    return
  }
  conversion.set('api.host', host)
  conversion.set('api.tokenFile', conversion.addFile('api.token', `${randomBytes(24).toString('hex')}\n`))
  conversion.note('changed', subject, "FlockMQ's HTTP API has different routes, and requires the token in api.token")
}
