import { authProviders } from '../../../config/auth-providers.ts'
import { DEFAULT_TENANT, type TenantId } from '../../../domain/ids.ts'
import type { NodeParts } from '../../node-parts.ts'

/** Names what this node's plugins and listeners would bring back of a deleted tenant, in one sentence each. */
export function outsideSources({ config, plugins }: Pick<NodeParts, 'config' | 'plugins'>, tenant: TenantId): string[] {
  const sentences = authProviders(config).flatMap(({ key, auth }) => {
    if (auth === 'builtin' || auth === 'file') return []
    if (auth === 'none') return `Any client can connect to the tenant again, because ${key}.auth is "none".`
    return `The auth provider "${auth}" (${key}.auth) can admit the tenant's clients again.`
  })
  if (plugins.hasFileUsers(tenant)) sentences.push('A users file has users of the tenant, which can connect again.')
  for (const [name, { enabled, tls }] of Object.entries(config.mqtt.listeners)) {
    if (enabled && (tls.roleFromCert !== 'none' || tls.certRole !== null))
      sentences.push(`The listener "${name}" admits client certificates without a stored user, until they are revoked.`)
  }
  for (const [name, token] of Object.entries(config.api.tokens)) {
    if (token.tenant === tenant) sentences.push(`A configuration file defines the API token "${name}".`)
  }
  if (config.api.oidc.tenantClaim !== null) sentences.push("The OpenID provider can admit the tenant's people again.")
  if (config.plugins.settings) sentences.push('The settings plugin can supply settings for the tenant.')
  if (tenant === DEFAULT_TENANT)
    sentences.push('Clients that name no tenant still belong to "default", and the settings for all tenants stay.')
  return sentences
}
