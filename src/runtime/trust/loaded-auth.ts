import type { Acl } from '../../auth/acl.ts'
import { FileAuth } from '../../auth/file.ts'
import type { JwtAuth } from '../../auth/jwt/index.ts'
import { MosquittoAcl } from '../../auth/mosquitto-acl.ts'
import type { FileUser } from '../../auth/users-file.ts'
import type { AuthPlugin } from '../../plugin/contract.ts'
import type { TrustItem } from './item.ts'

/**
 * Describes what an auth provider has loaded from files.
 * @param listener the listener whose own files the provider reads, if any
 */
export function loadedAuth(plugin: AuthPlugin, listener: string | undefined, jwtSecret?: string | null): TrustItem[] {
  if (plugin instanceof FileAuth) {
    const section = listener === undefined ? 'plugins.authFile' : `mqtt.listeners.${listener}.authFile`
    const source = plugin.content
    const users = () => [source.anonymous, ...Array.from(source.users.values(), userEntry)]
    return [
      { key: `${section}.path`, source, isSecret: true, entries: users },
      { key: `${section}.acl`, source, entries: () => aclEntries(source.acl) },
    ]
  }
  // The JWT provider is loaded on demand, so its class is not imported here.
  if (plugin.name !== 'jwt') return []
  const { fileKeys } = plugin as JwtAuth
  if (fileKeys) return [{ key: 'plugins.authJwt.keyFile', source: fileKeys, entries: () => fileKeys }]
  return jwtSecret
    ? [{ key: 'plugins.authJwt.secret', source: plugin, isSecret: true, entries: () => [jwtSecret] }]
    : []
}

function userEntry({ tenant, name, password, superuser, limits }: FileUser): unknown {
  return [tenant, name, password?.text, superuser, limits && { ...limits, networks: limits.networks?.toSorted() }]
}

/** The first matching rule decides, so order counts only between rules that allow and rules that deny. */
function aclEntries(acl: Acl | MosquittoAcl | null): unknown[] {
  if (acl === null) return []
  if (acl instanceof MosquittoAcl) return ['mosquitto', ...acl.entries()]
  const { rules, ...mode } = acl
  let run = 0
  const entries = rules.flatMap(({ effect, action, users, tenants, clients, topics }, at) => {
    if (effect !== rules[at - 1]?.effect) run++
    const subjects = [users, tenants, clients].map((names) => names?.toSorted())
    return topics.map((topic) => [run, effect, action, subjects, topic])
  })
  return [mode, ...entries]
}
