/** Names the keys that turn authentication on, and decides whether a configuration has merely left one of them out. */
import { isLoopback } from '../base/net/loopback.ts'
import { listenerProviders } from './auth-providers.ts'
import type { LoadedConfig } from './loaded-config.ts'
import type { Config, ListenerConfig } from './schema.ts'

export const PROVIDER_KEY = 'plugins.auth'
const LISTENER_KEY = /^mqtt\.listeners\.(.+)\.(auth|tls\.requireClientCert)$/

export interface Omission {
  key: string
  /** The setting that turns this authentication off on purpose, as `KEY=VALUE`. */
  off: string
}

/** Returns the keys with which a configuration authenticates clients, API callers and other nodes. */
export function authenticationKeys({ plugins, mqtt, api, cluster, rpc }: Config): string[] {
  const isOn: Record<string, boolean> = {
    [PROVIDER_KEY]: plugins.auth !== 'none',
    'api.token': api.token !== null,
    'api.tokens': Object.keys(api.tokens).length > 0,
    'cluster.secret': cluster.secret.length > 0,
    'rpc.tls': rpc.tls.cert !== null,
  }
  for (const [name, { enabled, auth, tls }] of Object.entries(mqtt.listeners)) {
    isOn[`mqtt.listeners.${name}.auth`] = enabled && auth !== null && auth !== 'none'
    isOn[`mqtt.listeners.${name}.tls.requireClientCert`] = enabled && tls.requireClientCert
  }
  return Object.keys(isOn).filter((key) => isOn[key])
}

/** Whether any listener authenticates its clients. */
export function authenticatesClients(config: Config): boolean {
  return authenticationKeys(config).some((key) => key === PROVIDER_KEY || LISTENER_KEY.test(key))
}

/** Whether the node generates its API token. A broker that asks its clients for a login never has an open API by default. */
export function generatesToken(config: Config): boolean {
  return authenticatesClients(config) && !config.api.insecure && !authenticationKeys(config).some(isApiKey)
}

/** Whether gRPC callers on other hosts need TLS. They send the same tokens as to the HTTP API, so its setting decides. */
export function requiresGrpcTls({ api, rpc }: Config): boolean {
  return api.tls.cert !== null && rpc.encryption !== 'off'
}

/** Whether only its loopback address protects a listener, because it accepts clients without a login. */
export function servesLocalPagesOnly({ plugins }: Config, { auth, authFile, host, tls }: ListenerConfig): boolean {
  const providers = listenerProviders({ auth }, plugins)
  const { guests } = authFile.path === null ? plugins.authFile : authFile
  const isOpen = providers.includes('none') || (providers.includes('file') && guests !== 'none')
  return isOpen && isLoopback(host) && !tls.requireClientCert
}

/** Returns those of the `earlier` keys that the configuration has neither kept, replaced nor turned off explicitly. */
export function findOmissions(earlier: readonly string[], { config, origins }: LoadedConfig): Omission[] {
  const { node, mqtt, plugins, api, cluster } = config
  const current = authenticationKeys(config)
  const isWritten = (key: string): boolean => (origins.get(key) ?? 'default') !== 'default'
  /** The listeners that have no provider, and do not state that themselves. */
  const open = Object.entries(node.roles.includes('mqtt') && plugins.auth === 'none' ? mqtt.listeners : {})
    .filter(([, { enabled, auth }]) => enabled && auth === null)
    .map(([name]) => name)
  const providerOff = open.length > 0 && !isWritten(PROVIDER_KEY) ? `${PROVIDER_KEY}=none` : null

  function missingSetting(key: string): string | null {
    if (key === PROVIDER_KEY) return providerOff
    if (isApiKey(key)) return api.insecure || current.some(isApiKey) ? null : 'api.insecure=true'
    if (isPeerKey(key)) return cluster.insecure || current.some(isPeerKey) ? null : 'cluster.insecure=true'
    const [, name, option] = LISTENER_KEY.exec(key) ?? []
    if (name === undefined || !node.roles.includes('mqtt')) return null
    const listener = mqtt.listeners[name]
    // A listener may be renamed or removed, as long as another one authenticates.
    if (listener === undefined) return current.some((each) => LISTENER_KEY.test(each)) ? null : providerOff
    if (option === 'auth') return open.includes(name) ? `${key}=none` : null
    return listener.enabled && (listener.auth ?? plugins.auth) === 'none' && !isWritten(key) ? `${key}=false` : null
  }

  return earlier.flatMap((key) => {
    const off = current.includes(key) ? null : missingSetting(key)
    return off === null ? [] : [{ key, off }]
  })
}

function isApiKey(key: string): boolean {
  return key === 'api.token' || key === 'api.tokens'
}

function isPeerKey(key: string): boolean {
  return key === 'cluster.secret' || key === 'rpc.tls'
}
