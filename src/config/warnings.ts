import { ruleFilterWarnings } from '../connectors/filter-warnings.ts'
import { findStrayInFilter, strayWarnings } from '../domain/stray-characters.ts'
import { servesHttp, usesTls, usesWebSocket } from '../mqtt/listener/types.ts'
import { postgresWarnings } from '../postgres-client/postgres.ts'
import { presencePatternWarnings } from '../tenant/presence-clients.ts'
import { defaultSettings, type TenantSettings } from '../tenant/settings.ts'
import { ineffectiveSettings } from '../tenant/settings-warnings.ts'
import { checksPasswords, listenerProviders, usesAuth } from './auth-providers.ts'
import type { Config, ListenerConfig } from './schema.ts'
import { configuredRoleWarnings } from './schema-roles.ts'
import { resemblesList, SECRET_LENGTH_MIN } from './secret-list.ts'
import { cipherWarnings } from './tls-settings.ts'

/** Configuration keys (or groups of keys) that have no effect, together with the reason why they have none. */
type Unused = [keys: readonly string[], reason: string]

/**
 * Finds settings that are valid but have no effect, and secrets that are too short. One line each.
 * @param changed keys whose value differs from the default: repeating a default never causes a warning
 */
export function findWarnings(config: Config, changed: ReadonlySet<string>): string[] {
  const listeners = Object.entries(config.mqtt.listeners).filter(([, { enabled }]) => enabled)
  const servesClients = config.node.roles.includes('mqtt')
  const unused = [
    ...unusedOfNode(config),
    ...unusedOfAuth(config),
    ...unusedOfSinks(config),
    ...(servesClients ? unusedOfListeners(config, listeners) : []),
  ]
  const changedWithSections = new Set(
    [...changed].flatMap((key) => key.split('.').map((_, last, words) => words.slice(0, last + 1).join('.'))),
  )
  const isChanged = (key: string) => changedWithSections.has(key)
  return [
    ...unused.flatMap(([keys, reason]) => keys.filter(isChanged).map((key) => `${key}: has no effect ${reason}`)),
    ...(servesClients ? checkListeners(listeners) : []),
    ...listeners.flatMap(([name, { tls }]) =>
      cipherWarnings(tls.ciphers).map((it) => `mqtt.listeners.${name}.tls.${it}`),
    ),
    ...checkTenants(config),
    ...checkFilters(config),
    ...configuredRoleWarnings(config.roles),
    ...checkSecrets(config),
    ...checkPostgresUrls(config),
  ]
}

function checkPostgresUrls(config: Config): string[] {
  const users = Object.entries(config.connectors).map(([name, options]) => [`connectors.${name}`, options] as const)
  const auth = usesAuth(config, 'postgres') ? [['plugins.authPostgres', config.plugins.authPostgres] as const] : []
  return [...users, ...auth].flatMap(([key, options]) => {
    const warnings = 'url' in options ? postgresWarnings({ url: String(options.url), tls: options.tls }) : []
    return warnings.map((warning) => `${key}.url: ${warning}`)
  })
}

function checkFilters({ streams, groups, connectors }: Config): string[] {
  return [
    ...Object.entries(streams).flatMap(([name, { filters }]) =>
      filters.flatMap((filter) => strayWarnings(`streams.${name}.filters:`, filter, findStrayInFilter)),
    ),
    ...Object.entries(groups).flatMap(([name, { filter }]) =>
      strayWarnings(`groups.${name}.filter:`, filter ?? '', findStrayInFilter),
    ),
    ...Object.entries(connectors).flatMap(([name, definition]) =>
      ruleFilterWarnings(definition).map((warning) => `connectors.${name}.${warning}`),
    ),
  ]
}

function under(prefix: string, ...names: string[]): string[] {
  return names.map((name) => `${prefix}.${name}`)
}

function unusedOfNode({ api, node, store, cluster, rpc, mqtt, metrics }: Config): Unused[] {
  const unused: Unused[] = []
  if (!node.roles.includes('mqtt')) {
    unused.push([under('mqtt', 'listeners', 'flapping'), 'because node.roles does not include mqtt'])
  } else if (!mqtt.flapping.enabled) unused.push([['mqtt.flapping'], 'without mqtt.flapping.enabled: true'])
  if (!mqtt.sys.enabled) unused.push([['mqtt.sys'], 'without mqtt.sys.enabled: true'])
  if (api.oidc.issuer === null) unused.push([['api.oidc'], 'without api.oidc.issuer'])
  if (metrics.influx.url === null) unused.push([['metrics.influx'], 'without metrics.influx.url'])
  if (store.engine === 'lmdb' || store.engine === 'memory') {
    unused.push([
      under('store', 'cacheBytes', 'memtableBytes'),
      `with store.engine: ${store.engine}; only RocksDB uses it`,
    ])
  }
  if (store.engine === 'memory') unused.push([['store.acceptLoss'], 'with store.engine: memory'])
  const hasCertificate = rpc.tls.cert !== null
  if (rpc.encryption === 'off' && hasCertificate)
    unused.push([['rpc.encryption'], 'with rpc.tls, which always encrypts'])
  if (rpc.encryption === 'mixed' && !hasCertificate) unused.push([['rpc.encryption'], 'without rpc.tls'])
  if (cluster.secret.length > 0 || (hasCertificate && rpc.encryption !== 'mixed')) {
    unused.push([['cluster.insecure'], 'with cluster.secret or rpc.tls: nodes must still authenticate'])
  }
  return unused
}

function unusedOfAuth(config: Config): Unused[] {
  const { auth, authJwt, authHttp, authPostgres } = config.plugins
  const hashes = checksPasswords(config)
  const groups = {
    none: ['plugins.authNone'],
    file: ['plugins.authFile', ...(hashes ? [] : ['mqtt.limits.passwordHashesMax'])],
    builtin: ['plugins.authBuiltin'],
    jwt: ['plugins.authJwt'],
    http: ['plugins.authHttp'],
    postgres: ['plugins.authPostgres'],
  }
  const current = auth === 'none' ? 'it is none, so passwords are not checked' : `it is ${auth}`
  const unused = Object.entries(groups)
    .filter(([name]) => !usesAuth(config, name))
    .map(([name, keys]): Unused => [keys, `without plugins.auth: ${name} (${current})`])
  if (usesAuth(config, 'jwt') && authJwt.jwks === null) {
    unused.push([under('plugins.authJwt', 'refreshSeconds', 'staleSecondsMax'), 'without plugins.authJwt.jwks'])
  }
  if (usesAuth(config, 'http') && authHttp.checkUrl === null) {
    unused.push([under('plugins.authHttp', 'allowedSeconds', 'deniedSeconds'), 'without plugins.authHttp.checkUrl'])
  }
  if (usesAuth(config, 'http') && authHttp.whenDown !== 'remember') {
    unused.push([['plugins.authHttp.rememberSeconds'], 'without plugins.authHttp.whenDown: remember'])
  }
  if (usesAuth(config, 'postgres') && authPostgres.aclQuery === null) {
    const why = 'without plugins.authPostgres.aclQuery: every user may do everything'
    unused.push([under('plugins.authPostgres', 'superuserQuery', 'noMatch'), why])
  }
  if (usesAuth(config, 'postgres') && authPostgres.whenDown !== 'remember') {
    const keys = under('plugins.authPostgres', 'rememberSeconds', 'rememberedMax')
    unused.push([keys, 'without plugins.authPostgres.whenDown: remember'])
  }
  return unused
}

function unusedOfSinks({ plugins }: Config): Unused[] {
  const webhookOnly = ['url', 'headers', 'batchMax', 'delayMs', 'waitingMax']
  const ignored = {
    webhook: ['topic', 'tenant', 'perSecondMax'],
    topic: webhookOnly,
    log: [...webhookOnly, 'topic', 'tenant'],
  }
  return Object.entries(plugins.sinks).map(([name, { type }]) => {
    return [under(`plugins.sinks.${name}`, ...ignored[type]), `on a sink of type ${type}`]
  })
}

function unusedOfListeners({ mqtt, plugins }: Config, listeners: [string, ListenerConfig][]): Unused[] {
  const unused: Unused[] = []
  if (!listeners.some(([, { type }]) => usesTls(type))) {
    unused.push([['mqtt.limits.handshakesMax'], 'without a listener of type tls or wss'])
  }
  for (const [name, listener] of listeners) {
    const key = `mqtt.listeners.${name}`
    const { type, tls, connectionsMax } = listener
    if (!usesWebSocket(type) && !servesHttp(type))
      unused.push([
        under(key, 'origins', ...(tls.fromProxy === 'off' ? ['trustedProxies'] : [])),
        `on a listener of type ${type}`,
      ])
    if (!usesTls(type)) {
      const keys = under(`${key}.tls`, 'minVersion', 'maxVersion', 'ciphers', 'recordBytesMax', 'resumptionSeconds')
      unused.push([keys, `on a listener of type ${type}`])
    }
    if (!servesHttp(type)) unused.push([under(key, 'publishByGet'), `on a listener of type ${type}`])
    if (!listener.host.includes(':')) unused.push([under(key, 'ipv6Only'), 'without an IPv6 host'])
    if (type === 'unix') unused.push([under(key, 'host', 'port'), 'on a listener of type unix'])
    if (connectionsMax !== null && connectionsMax > mqtt.limits.connectionsMax) {
      unused.push([under(key, 'connectionsMax'), `above mqtt.limits.connectionsMax (${mqtt.limits.connectionsMax})`])
    }
    const auth = listener.auth ?? plugins.auth
    const providers = listenerProviders(listener, plugins)
    if (providers.every((each) => each === 'jwt' || each === 'http')) {
      const setting = listener.auth === null ? 'plugins.auth' : 'auth'
      unused.push([under(key, 'tls.userFromCert'), `with ${setting}: ${auth}, which names the user itself`])
    }
    if (!providers.includes('builtin'))
      unused.push([
        under(key, 'tls.roleFromCert', 'tls.certRole'),
        `with auth: ${auth}; only builtin gives user roles to certificates`,
      ])
    // Warn that `tls.ca` has no effect only if the authentication method is known to ignore client certificates. That
    // is not known for a webhook or a plugin module, because they receive the certificate and might check it.
    const ignoresCertificate =
      providers.every((each) => ['none', 'builtin', 'file', 'jwt'].includes(each)) && tls.userFromCert === 'none'
    if (usesTls(type) && ignoresCertificate && tls.clientIdFromCert === 'none' && !tls.requireClientCert) {
      unused.push([
        under(key, 'tls.ca'),
        'without tls.requireClientCert: true; clients without a certificate are accepted',
      ])
    }
  }
  return unused
}

/** Warns if a listener's name or port suggests a type, such as TLS or WebSocket, that it is not configured with. */
function checkListeners(listeners: [string, ListenerConfig][]): string[] {
  if (listeners.length === 0) return ['mqtt.listeners: none is enabled, so no client can connect to this node']
  return listeners.flatMap(([name, listener]) => {
    const { type, port, proxyProtocol } = listener
    const key = `mqtt.listeners.${name}`
    const words = name
      .replaceAll(/([a-z])([A-Z])/g, '$1 $2')
      .toLowerCase()
      .split(/[^a-z]+/)
    const mentions = (...candidates: string[]) => candidates.some((word) => words.includes(word))
    const namedTls = mentions('tls', 'mtls', 'ssl', 'mqtts', 'wss', 'https', 'secure') && !mentions('no', 'non')
    const namedWebSocket = mentions('ws', 'wss', 'websocket', 'websockets')
    // Warn about a listener without TLS on a standard TLS port, unless it uses the PROXY protocol. In that case it is
    // behind a proxy that may terminate TLS. The second node of a local cluster has its WebSocket on 127.0.0.1:8084.
    const isLocalWebSocket = type === 'ws' && listener.host === '127.0.0.1'
    const hasTlsPort =
      (port === 8883 || (port === 8084 && !isLocalWebSocket)) && proxyProtocol === 'off' && type !== 'unix'
    if (!usesTls(type) && (namedTls || hasTlsPort)) {
      const plain = { tcp: 'TCP', ws: 'WebSocket', unix: 'Unix socket', http: 'HTTP' }[
        type as 'tcp' | 'ws' | 'unix' | 'http'
      ]
      const wanted = type === 'http' ? 'https' : namedWebSocket || type === 'ws' ? 'wss' : 'tls'
      const hint = namedTls ? 'its name' : `port ${port}`
      return [`${key}: is plain ${plain} without TLS, despite ${hint}; set type: ${wanted}, tls.cert and tls.key`]
    }
    if (name === 'http' && !usesWebSocket(type) && !servesHttp(type)) {
      return [`${key}: accepts only MQTT, despite its name; set type: ${usesTls(type) ? 'https' : 'http'}`]
    }
    if (!namedWebSocket || usesWebSocket(type)) return []
    return [`${key}: does not accept WebSocket, despite its name; set type: ${usesTls(type) ? 'wss' : 'ws'}`]
  })
}

function checkTenants({ tenants, mqtt, plugins }: Config): string[] {
  const base = { ...defaultSettings(), ...tenants.default }
  const effective = (own: Partial<TenantSettings>): TenantSettings => ({ ...base, ...own })
  const unusedFor = (own: Partial<TenantSettings>) => ineffectiveSettings(effective(own), mqtt.limits)
  const all = Object.values(tenants)
  const warnings = Object.entries(tenants).flatMap(([tenant, own]) => {
    // Other tenants inherit the settings in `tenants.default`. Do not warn that such a setting has no effect if it has
    // an effect for one of those tenants.
    const isUsedByOther = (name: keyof TenantSettings) =>
      tenant === 'default' && all.some((other) => other[name] === undefined && !unusedFor(other).has(name))
    return [...unusedFor(own)]
      .filter(([name]) => own[name] !== undefined && !isUsedByOther(name))
      .map(([name, reason]) => `tenants.${tenant}.${name}: has no effect ${reason}`)
  })
  for (const [tenant, { presenceClientIds = [] }] of Object.entries(tenants)) {
    warnings.push(
      ...presencePatternWarnings(presenceClientIds).map((text) => `tenants.${tenant}.presenceClientIds: ${text}`),
    )
  }
  const tenantBytesMax = all.reduce((most, own) => Math.max(most, effective(own).packetBytesMax), base.packetBytesMax)
  if (plugins.settings === null && mqtt.limits.packetBytesMax > tenantBytesMax) {
    warnings.push(
      `mqtt.limits.packetBytesMax: has no effect above the packetBytesMax of every configured tenant (${tenantBytesMax} bytes), ` +
        'because the smaller limit applies; raise tenants.default.packetBytesMax too, unless you already raised it with `flockmq settings set`',
    )
  }
  return warnings
}

/**
 * Returns a warning for each secret that protects this broker and is too short, or resembles a list. Credentials for
 * external services are not checked, because those services choose them.
 */
function checkSecrets({ api, cluster }: Config): string[] {
  const secrets = new Map<string, readonly (string | null)[]>([
    ['cluster.secret', cluster.secret],
    ['api.token', [api.token]],
  ])
  for (const [name, { token }] of Object.entries(api.tokens)) secrets.set(`api.tokens.${name}.token`, [token])
  return [...secrets].flatMap(([key, values]) => {
    const given = values.filter((value) => value !== null)
    const warnings: string[] = []
    if (given.some((value) => value.length < SECRET_LENGTH_MIN)) {
      warnings.push(
        `${key}: is shorter than ${SECRET_LENGTH_MIN} characters and easy to guess; generate one with \`openssl rand -hex 24\``,
      )
    }
    if (given.some(resemblesList)) {
      const advice = key === 'cluster.secret' ? 'put each on its own line' : 'give each an entry in api.tokens'
      warnings.push(`${key}: contains a separator, but is read as one secret; if it is several, ${advice}`)
    }
    return warnings
  })
}
