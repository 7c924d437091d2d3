import type { Config } from './schema.ts'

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
 * Returns the provider of `plugins.auth`, followed by that of each enabled listener which selects another. Listeners
 * count even without the mqtt role, because a node with the inbox role authorizes the wills of their clients.
 */
export function authProviders({ plugins, mqtt }: Config): AuthProviderConfig[] {
  const providers: AuthProviderConfig[] = [{ key: 'plugins', listener: null, auth: plugins.auth, authFile: null }]
  for (const [listener, options] of Object.entries(mqtt.listeners)) {
    const auth = options.auth ?? plugins.auth
    const authFile = auth === 'file' && options.authFile.path !== null ? options.authFile : null
    if (!options.enabled || (auth === plugins.auth && authFile === null)) continue
    providers.push({ key: `mqtt.listeners.${listener}`, listener, auth, authFile })
  }
  return providers
}

/** True if any provider compares passwords with hashes. */
export function checksPasswords(config: Config): boolean {
  return authProviders(config).some(({ auth }) => ['builtin', 'file', 'postgres'].includes(auth))
}

/** True if the node or one of its listeners uses this provider with its options under `plugins`. */
export function usesAuth(config: Config, name: string): boolean {
  return authProviders(config).some(({ auth, authFile }) => auth === name && authFile === null)
}
