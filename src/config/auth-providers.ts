import { DEFAULT_ROLE } from '../auth/builtin/records.ts'
import { providerNames } from '../auth/provider-names.ts'
import type { Config, ListenerConfig } from './schema.ts'

/** An auth provider that a configuration selects. */
export interface AuthProviderConfig {
  /** The section that selects it: `plugins` or `mqtt.listeners.NAME`. */
  key: string
  /** The listener that selects it, or null for `plugins.auth`. */
  listener: string | null
  auth: string
  /** The listener's own users and ACL files, or null if those of `plugins.authFile` apply. */
  authFile: Config['plugins']['authFile'] | null
}

/**
 * Returns the providers of `plugins.auth`, followed by those of each enabled listener which selects others. Listeners
 * count even without the mqtt role, because a node with the inbox role authorizes the wills of their clients.
 */
export function authProviders({ plugins, mqtt }: Config): AuthProviderConfig[] {
  const providers = providerNames(plugins.auth).map(
    (auth): AuthProviderConfig => ({ key: 'plugins', listener: null, auth, authFile: null }),
  )
  for (const [listener, options] of Object.entries(mqtt.listeners)) {
    const names = listenerProviders(options, plugins)
    const authFile = names.includes('file') && options.authFile.path !== null ? options.authFile : null
    if (!options.enabled || (names.join() === plugins.auth && authFile === null)) continue
    for (const auth of names)
      providers.push({ key: `mqtt.listeners.${listener}`, listener, auth, authFile: auth === 'file' ? authFile : null })
  }
  return providers
}

/** Returns the providers that check a listener's logins. */
export function listenerProviders(
  { auth }: Pick<ListenerConfig, 'auth'>,
  plugins: Pick<Config['plugins'], 'auth'>,
): string[] {
  return providerNames(auth ?? plugins.auth)
}

/** Whether a client can get the role `default` without a stored user, by a JWT or a certificate. */
export function hasUnstoredUsers(config: Config): boolean {
  const listeners = Object.values(config.mqtt.listeners)
  return (
    usesAuth(config, 'jwt') || listeners.some(({ tls }) => tls.roleFromCert !== 'none' || tls.certRole === DEFAULT_ROLE)
  )
}

/** True if any provider compares passwords with hashes. */
export function checksPasswords(config: Config): boolean {
  return authProviders(config).some(({ auth }) => ['builtin', 'file', 'postgres'].includes(auth))
}

/** True if the node or one of its listeners uses this provider with its options under `plugins`. */
export function usesAuth(config: Config, name: string): boolean {
  return authProviders(config).some(({ auth, authFile }) => auth === name && authFile === null)
}
