import { isIP } from 'node:net'
import { checkFirstUser } from '../auth/builtin/first-user.ts'
import { checkJwtOptions } from '../auth/jwt/options.ts'
import { checkOidcOptions } from '../auth/oidc/options.ts'
import { checkPostgresOptions } from '../auth/postgres/options.ts'
import { checkProviderList, providerNames } from '../auth/provider-names.ts'
import { isLoopback } from '../base/net/loopback.ts'
import { maskUrl } from '../base/text/redaction.ts'
import { isStateful, STATEFUL_ROLES } from '../cluster/roles.ts'
import { isTag, TAGS_MAX } from '../cluster/tags.ts'
import { isWildcard, parseEndpoint } from '../cluster/underlay/shell/addresses.ts'
import { SECRETS_MAX } from '../cluster/underlay/shell/keyring.ts'
import { CONNECTORS_MAX, checkDefinition, isConnectorName, NAME_RULE } from '../connectors/definition.ts'
import { isTenantName } from '../domain/ids.ts'
import { checkSink } from '../events/sinks/filter.ts'
import { checkConfiguredGroups } from '../groups/definition.ts'
import { checkTrustedProxies } from '../mqtt/listener/trusted-proxies.ts'
import { servesHttp, usesTls, usesWebSocket } from '../mqtt/listener/types.ts'
import {
  checkStreamOptions,
  isStreamName,
  STREAM_NAME_RULE,
  STREAMS_MAX,
  STREAMS_PER_TENANT_MAX,
} from '../stream/index.ts'
import { listenerProviders, usesAuth } from './auth-providers.ts'
import { checkClientCertificates } from './client-certificates.ts'
import { findPortConflicts, tcpEndpoints } from './port-conflicts.ts'
import type { Config, ListenerConfig } from './schema.ts'
import { checkConfiguredRoles } from './schema-roles.ts'
import { splitSecrets } from './secret-list.ts'
import { checkTlsSettings } from './tls-settings.ts'

const TENANT_NAME = '1 to 64 letters, digits and _ . : @ -'

/**
 * Checks the rules that span several options, such as options that require or exclude each other. Returns one line per
 * problem.
 */
export function checkRules(config: Config): string[] {
  const problems: string[] = []
  const listeners = Object.entries(config.mqtt.listeners).filter(([, listener]) => {
    return listener.enabled && config.node.roles.includes('mqtt')
  })
  for (const [name, listener] of listeners) problems.push(...checkListener(`mqtt.listeners.${name}`, listener))
  problems.push(...checkHosts(config, listeners), ...checkUrls(config))
  problems.push(...checkAddresses(config, listeners), ...checkExposure(config, listeners))
  problems.push(...checkApi(config), ...checkCluster(config), ...checkRoles(config), ...checkTags(config))
  problems.push(
    ...checkConnectors(config),
    ...checkStreams(config),
    ...checkConfiguredGroups(config.groups),
    ...checkConfiguredRoles(config.roles),
    ...checkWorkers(config),
    ...checkListenerAuth(config),
    ...checkProviderLists(config),
  )
  if (usesAuth(config, 'file') && config.plugins.authFile.path === null) {
    problems.push("plugins.authFile.path: is required with plugins.auth: 'file'; create the file with `flockmq passwd`")
  }
  if (usesAuth(config, 'http') && config.plugins.authHttp.url === null) {
    problems.push("plugins.authHttp.url: is required with plugins.auth: 'http'")
  }
  problems.push(
    ...checkFirstUser({ ...config.plugins.authBuiltin.firstUser, tenantFromUser: config.plugins.tenantFromUser }).map(
      (problem) => `plugins.authBuiltin.firstUser: ${problem}`,
    ),
  )
  if (usesAuth(config, 'jwt')) problems.push(...checkJwtOptions(config.plugins.authJwt))
  if (usesAuth(config, 'postgres')) problems.push(...checkPostgresOptions(config.plugins.authPostgres))
  for (const [name, sink] of Object.entries(config.plugins.sinks)) {
    problems.push(...checkSink(sink).map((problem) => `plugins.sinks.${name}.${problem}`))
  }
  if (config.metrics.influx.url !== null && /[^ -~]/.test(config.metrics.influx.token ?? '')) {
    problems.push('metrics.influx.token: must be ASCII, because it is sent in an HTTP header')
  }
  for (const service of ['dist', 'inbox', 'retain'] as const) {
    const { replicas } = config[service]
    if (replicas % 2 === 0) problems.push(`${service}.replicas: ${replicas} is not allowed; must be 1, 3, 5, 7 or 9`)
  }
  for (const name of Object.keys(config.tenants)) {
    if (isTenantName(name)) continue
    problems.push(`tenants.${name}: the name is not allowed; must be ${TENANT_NAME}`)
  }
  return problems
}

function checkConnectors({ connectors }: Config): string[] {
  const entries = Object.entries(connectors)
  const problems = entries.flatMap(([name, definition]) => {
    if (!isConnectorName(name)) return [`connectors.${name}: the name is not allowed; must be ${NAME_RULE}`]
    return checkDefinition(definition).map(({ key, problem }) => `connectors.${name}.${key}: ${problem}`)
  })
  if (entries.length > CONNECTORS_MAX) problems.push(`connectors: must have at most ${CONNECTORS_MAX} entries`)
  return problems
}

function checkStreams({ streams }: Config): string[] {
  const entries = Object.entries(streams)
  const problems = entries.flatMap(([name, options]) => {
    if (!isStreamName(name)) return [`streams.${name}: the name is not allowed; must be ${STREAM_NAME_RULE}`]
    return checkStreamOptions(options).map(({ key, problem }) => `streams.${name}.${key}: ${problem}`)
  })
  if (entries.length > STREAMS_MAX) return [...problems, `streams: must have at most ${STREAMS_MAX} entries`]
  const tenants = entries.map(([, { tenant }]) => tenant)
  for (const tenant of new Set(tenants)) {
    if (tenants.filter((other) => other === tenant).length > STREAMS_PER_TENANT_MAX)
      problems.push(`streams: must have at most ${STREAMS_PER_TENANT_MAX} entries for tenant "${tenant}"`)
  }
  return problems
}

function checkListener(key: string, listener: ListenerConfig): string[] {
  const problems: string[] = []
  const { type, tls, path } = listener
  const secure = usesTls(type)
  if (secure && (tls.cert === null || tls.key === null)) {
    problems.push(`${key}.tls: a ${type} listener needs tls.cert and tls.key, two PEM files`)
  }
  if (!secure && (tls.cert !== null || tls.key !== null || tls.ca !== null || tls.tenantCas !== null)) {
    const wanted = type === 'http' ? 'https' : 'tls or wss'
    problems.push(`${key}.type: "${type}" does not use certificates; set it to ${wanted}, or remove the tls options`)
  }
  problems.push(...checkClientCertificates(listener).map((problem) => `${key}.${problem}`))
  problems.push(...checkTlsSettings(tls).map((problem) => `${key}.tls.${problem}`))
  problems.push(...checkTrustedProxies(listener.trustedProxies).map((problem) => `${key}.${problem}`))
  if (type === 'unix' && path === null)
    problems.push(`${key}.path: is required with type unix: the path of the socket file`)
  if (usesWebSocket(type) && path !== null && path !== '*' && !path.startsWith('/')) {
    problems.push(
      `${key}.path: "${path}" is not allowed; the path of a ${type} listener must begin with /, or be * for any path`,
    )
  }
  if ((type === 'tcp' || type === 'tls' || servesHttp(type)) && path !== null) {
    problems.push(`${key}.path: a ${type} listener has no path; remove it, or use ws, wss or unix`)
  }
  return problems
}

/** Rejects `authFile` options that would be ignored, because the listener would then be less protected than it looks. */
function checkListenerAuth({ mqtt, plugins }: Config): string[] {
  return Object.entries(mqtt.listeners).flatMap(([name, { enabled, auth, authFile }]) => {
    const key = `mqtt.listeners.${name}`
    if (!enabled || (authFile.path === null && authFile.acl === null && authFile.guests === 'none')) return []
    if (!listenerProviders({ auth }, plugins).includes('file')) return [`${key}.authFile: needs ${key}.auth: file`]
    if (authFile.path !== null) return []
    return [`${key}.authFile.path: is required with the other authFile options, because none is inherited`]
  })
}

function checkProviderLists({ mqtt, plugins }: Config): string[] {
  const listeners = Object.entries(mqtt.listeners).map(([name, { auth }]) => [`mqtt.listeners.${name}`, auth] as const)
  return [['plugins', plugins.auth] as const, ...listeners].flatMap(([key, auth]) => {
    const problem = auth === null ? null : checkProviderList(providerNames(auth))
    return problem === null ? [] : `${key}.auth: ${problem}`
  })
}

function checkApi({ api }: Config): string[] {
  const problems: string[] = []
  const names = new Map((api.token === null ? [] : splitSecrets(api.token)).map((token) => [token, 'api.token']))
  for (const [name, { token, tenant }] of Object.entries(api.tokens)) {
    const key = `api.tokens.${name}`
    if (token === null) {
      problems.push(`${key}.token: is required; generate one with \`openssl rand -hex 24\``)
      continue
    }
    for (const each of new Set(splitSecrets(token))) {
      const other = names.get(each)
      if (other !== undefined) problems.push(`${key}.token: is the same as ${other}; tokens must be unique`)
      names.set(each, key)
    }
    if (tenant === null || isTenantName(tenant)) continue
    problems.push(`${key}.tenant: "${tenant}" is not allowed; must be ${TENANT_NAME}`)
  }
  problems.push(...checkOidcOptions(api.oidc))
  if (api.oidc.issuer !== null && api.token === null && Object.keys(api.tokens).length === 0) {
    problems.push(
      'api.token: is required with api.oidc, to keep others out and to get in while the provider is down; generate one with `openssl rand -hex 24`',
    )
  }
  if ((api.tls.cert === null) !== (api.tls.key === null)) {
    problems.push('api.tls: set both cert and key (PEM files), or neither')
  }
  return problems
}

function checkRoles({ node, cluster }: Config): string[] {
  if (node.roles.length === 0) return ['node.roles: is empty; remove the key to enable all roles']
  if (isStateful(node.roles) || cluster.seeds.length > 0) return []
  return [
    `node.roles: a node without any of ${STATEFUL_ROLES.join(', ')} cannot bootstrap a cluster; ` +
      'set cluster.seeds to nodes that have these node roles',
  ]
}

function checkWorkers({ node, store }: Config): string[] {
  if (node.workers === 1) return []
  if (process.platform === 'win32') return ['node.workers: must be 1 on Windows']
  if (!node.roles.includes('mqtt')) return ['node.workers: must be 1 unless node.roles includes mqtt']
  if (store.engine !== 'memory') return []
  return ["node.workers: must be 1 with store.engine: 'memory', because a worker must keep its state when it restarts"]
}

function checkTags({ node }: Config): string[] {
  const problems = node.tags
    .filter((tag) => !isTag(tag))
    .map((tag) => `node.tags: "${tag}" is not allowed; must be 1 to 64 letters, digits and _ . : / -`)
  if (node.tags.length > TAGS_MAX) problems.push(`node.tags: must have at most ${TAGS_MAX} entries`)
  return problems
}

function checkCluster({ cluster, rpc }: Config): string[] {
  const problems: string[] = []
  const { cert, key, ca } = rpc.tls
  const parts = [cert, key, ca].filter((file) => file !== null).length
  if (parts !== 0 && parts !== 3) problems.push('rpc.tls: set all of cert, key and ca (PEM files), or none of them')
  for (const seed of cluster.seeds) {
    if (parseEndpoint(seed, 1) !== null) continue
    problems.push(`cluster.seeds: "${seed}" is not allowed; must be host:port or [ip6]:port`)
  }
  if (cluster.advertise !== null && parseEndpoint(cluster.advertise, 1) === null) {
    problems.push(`cluster.advertise: "${cluster.advertise}" is not allowed; must be host, host:port or [ip6]:port`)
  }
  if (rpc.advertise !== null && isWildcard(parseEndpoint(rpc.advertise, 1)?.host ?? '::')) {
    problems.push(
      `rpc.advertise: "${rpc.advertise}" is not allowed; must be host, host:port or [ip6]:port, and no wildcard`,
    )
  }
  if (cluster.secret.length > SECRETS_MAX) problems.push(`cluster.secret: must have at most ${SECRETS_MAX} entries`)
  if (cluster.secret.length > 0 || cluster.insecure) return problems
  if (parts === 3 && rpc.encryption === 'mixed')
    problems.push(
      'rpc.encryption: "mixed" admits nodes without a certificate: set cluster.secret, or cluster.insecure: true',
    )
  if (parts === 3) return problems
  for (const name of ['cluster', 'rpc'] as const) {
    const { host } = name === 'cluster' ? cluster : rpc
    if (!isExposed(host) || (name === 'rpc' && host === cluster.host)) continue
    problems.push(
      `${name}.host: "${host}" is not a loopback address: set cluster.secret or rpc.tls, ` +
        'or cluster.insecure: true to let nodes join without authentication',
    )
  }
  return problems
}

function isHost(host: string): boolean {
  return isIP(host) !== 0 || /^[\p{L}\p{N}_.-]+$/u.test(host)
}

/**
 * True if the host is not a loopback address. An invalid host gives false, because {@link checkHosts} already reports
 * it.
 */
function isExposed(host: string): boolean {
  return isHost(host) && !isLoopback(host)
}

function checkHosts({ api, cluster, rpc }: Config, listeners: [string, ListenerConfig][]): string[] {
  const hosts = new Map([
    ['api', api.host],
    ['cluster', cluster.host],
  ])
  if (rpc.host !== cluster.host) hosts.set('rpc', rpc.host)
  for (const [name, { type, host }] of listeners) if (type !== 'unix') hosts.set(`mqtt.listeners.${name}`, host)
  return [...hosts]
    .filter(([, host]) => !isHost(host))
    .map(([key, host]) => `${key}.host: "${maskUrl(host)}" ${describeInvalidHost(key, host)}`)
}

function describeInvalidHost(key: string, text: string): string {
  if (text.includes('://')) return `is a URL; write only the address here, and the port in ${key}.port`
  const [, host, port] = /^\[?([^@]*?)\]?:(\d+)$/.exec(text) ?? []
  if (port !== undefined) return `includes a port; write host: ${host || '0.0.0.0'} and port: ${port}`
  return 'is not an IP address or a host name; 0.0.0.0 or :: listens on all addresses'
}

function checkUrls(config: Config): string[] {
  return [...outgoingUrls(config)]
    .filter(([, url]) => url !== null && !URL.canParse(url))
    .map(([key]) => `${key}: is not a valid URL; check the host and port, and percent-encode / ? # in a password`)
}

function checkAddresses(config: Config, listeners: [string, ListenerConfig][]): string[] {
  const problems = findPortConflicts(tcpEndpoints(config))
  const taken = new Map<string | null, string>()
  for (const [name, { type, path }] of listeners) {
    if (type !== 'unix') continue
    const key = `mqtt.listeners.${name}`
    const other = taken.getOrInsert(path, key)
    if (other !== key) problems.push(`${key}: unix:${path} is also used by ${other}; choose another path`)
  }
  return problems
}

function checkExposure(config: Config, listeners: [string, ListenerConfig][]): string[] {
  const problems: string[] = []
  const { host, token, tokens } = config.api
  if (token === null && Object.keys(tokens).length === 0 && isExposed(host)) {
    problems.push(`api.host: "${host}" is not a loopback address: set api.token, or use 127.0.0.1`)
  }
  if (config.plugins.authNone.beyondLoopback) return problems
  for (const [name, listener] of listeners) {
    if ((listener.auth ?? config.plugins.auth) !== 'none') continue
    if (listener.type === 'unix' || !isExposed(listener.host)) continue
    const key = listener.auth === null ? 'plugins.auth' : `mqtt.listeners.${name}.auth`
    problems.push(
      `mqtt.listeners.${name}.host: "${listener.host}" is not a loopback address and ${key} is none: ` +
        `set ${key}, or plugins.authNone.beyondLoopback: true to accept unauthenticated clients`,
    )
  }
  return problems
}

/** Returns the URLs that the node sends HTTP requests to, by configuration key. An unset URL is null. */
export function outgoingUrls(config: Config): Map<string, string | null> {
  const { plugins, metrics } = config
  const urls = new Map([['metrics.influx.url', metrics.influx.url]]).set('api.oidc.issuer', config.api.oidc.issuer)
  if (usesAuth(config, 'jwt')) urls.set('plugins.authJwt.jwks', plugins.authJwt.jwks)
  if (usesAuth(config, 'http')) {
    urls.set('plugins.authHttp.url', plugins.authHttp.url).set('plugins.authHttp.checkUrl', plugins.authHttp.checkUrl)
  }
  for (const [name, { type, url }] of Object.entries(plugins.sinks)) {
    if (type === 'webhook') urls.set(`plugins.sinks.${name}.url`, url)
  }
  return urls
}
