import { join, resolve } from 'node:path'
import { DEFAULT_ROLE } from '../auth/builtin/records.ts'
import { servesHttp, usesWebSocket } from '../mqtt/listener/types.ts'
import { sslPolicyOf } from '../postgres-client/postgres.ts'
import { authProviders, usesAuth } from './auth-providers.ts'
import { authenticationKeys, generatesToken, requiresGrpcTls, servesLocalPagesOnly } from './authentication-keys.ts'
import type { Config } from './schema.ts'

/**
 * Names the protections that follow from a valid configuration without being written in it, and how to change each.
 * Unlike warnings, they need no action, so only `flockmq config check` prints them.
 */
export function findAccessNotes(config: Config, tokenFile: string): string[] {
  const notes: string[] = []
  if (generatesToken(config)) {
    notes.push(
      `api: requires a token, because clients must log in. The node generates one in "${join(resolve(config.node.data), tokenFile)}", where commands find it. ` +
        'Send it from other programs, or set api.token, or api.insecure: true for an open API',
    )
  }
  const admitsAnyNode = config.cluster.secret.length === 0 && config.rpc.tls.cert === null && !config.cluster.insecure
  if (admitsAnyNode && authenticationKeys(config).length > 0) {
    notes.push(
      'cluster: any program on this machine can join as a node, which needs no login or token. Set cluster.secret',
    )
  }
  if (requiresGrpcTls(config) && (config.rpc.tls.cert === null || config.rpc.encryption === 'mixed')) {
    notes.push('rpc: a gRPC client on another host needs TLS to send a token, because api.tls is set')
  }
  for (const [name, listener] of Object.entries(config.node.roles.includes('mqtt') ? config.mqtt.listeners : {})) {
    if (!listener.enabled || !servesLocalPagesOnly(config, listener)) continue
    const key = `mqtt.listeners.${name}`
    if (usesWebSocket(listener.type) && listener.origins.length === 0)
      notes.push(`${key}: needs no login, so it refuses web pages of other machines. List them in ${key}.origins`)
    if (servesHttp(listener.type) && !listener.origins.includes('*'))
      notes.push(
        `${key}: needs no login, so it refuses a Host header with another name than localhost, unless ${key}.origins has it`,
      )
  }
  if (usesAuth(config, 'builtin') && !config.roles.some(({ name }) => name === DEFAULT_ROLE)) {
    notes.push(
      'roles: a user without a role gets the user role "default", which allows nothing in a new cluster or tenant. Give users roles, or define that one',
    )
  }
  const databases = Object.entries(config.connectors).map(([name, options]) => [`connectors.${name}`, options] as const)
  const logins = usesAuth(config, 'postgres') ? [['plugins.authPostgres', config.plugins.authPostgres] as const] : []
  for (const [key, options] of [...databases, ...logins]) {
    if (!('url' in options) || sslPolicyOf({ url: String(options.url), tls: options.tls }) !== 'prefer') continue
    notes.push(
      `${key}.url: uses TLS if the server offers it, without verifying the server. Set sslmode=require or sslmode=disable to choose`,
    )
  }
  return [...notes, ...loginNotes(config)]
}

function loginNotes(config: Config): string[] {
  const notes: string[] = []
  if (usesAuth(config, 'jwt')) {
    const { permissionsClaim, rolesClaim, tenantClaim } = config.plugins.authJwt
    const claims = [permissionsClaim, rolesClaim].flatMap((claim) => (claim === null ? [] : `"${claim}"`))
    const tokens = claims.length === 0 ? 'every token' : `a token without ${claims.join(' or ')}`
    const where =
      tenantClaim === null ? 'a new cluster' : 'a new cluster, and in a tenant that an upgrade has not found'
    notes.push(
      `plugins.authJwt: ${tokens} has the user role "default", which allows nothing in ${where}. Define it with \`flockmq roles set\`${rolesClaim === null ? ', or set rolesClaim' : ''}`,
    )
  }
  const providers = [...new Set(authProviders(config).map(({ auth }) => auth))].filter((auth) => auth !== 'none')
  if (providers.length > 1) {
    notes.push(
      `plugins.auth: the users of ${providers.join(', ')} are different users even with the same name, so they share no session or bound client id`,
    )
  }
  return notes
}
