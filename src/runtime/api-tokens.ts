import type { ApiToken } from '../api/index.ts'
import { generatesToken } from '../config/authentication-keys.ts'
import type { Config } from '../config/index.ts'
import { splitSecrets } from '../config/secret-list.ts'
import { ensureGeneratedToken, TOKEN_FILE } from '../data-dir/token-file.ts'
import type { TenantId } from '../domain/ids.ts'
import type { NodeContext } from '../process/context.ts'
import { maskSecrets } from '../rpc/access/token-masking.ts'

/** Lists the configured API tokens. `api.token` has the admin role. A value such as `old,new` gives several. */
export function apiTokens({ api }: Pick<Config, 'api'>): ApiToken[] {
  const tokens = Object.entries(api.tokens).map(([name, { token, role, tenant }]): ApiToken => {
    return { name, token: token!, role, tenant: tenant as TenantId | null }
  })
  if (api.token !== null) tokens.unshift({ name: 'api.token', token: api.token, role: 'admin', tenant: null })
  // The whole value stays valid too, because earlier releases read it as one token.
  return tokens.flatMap((each) =>
    [...new Set([...splitSecrets(each.token), each.token])].map((token) => ({ ...each, token })),
  )
}

/** Lists the tokens that a node accepts besides the stored ones: the configured ones, or else the one that it generates. */
export function acceptedTokens(config: Config, { dataPath, log }: Pick<NodeContext, 'dataPath' | 'log'>): ApiToken[] {
  if (!generatesToken(config)) return apiTokens(config)
  const token = ensureGeneratedToken(dataPath, log)
  maskSecrets([token])
  return [{ name: `data/${TOKEN_FILE}`, token, role: 'admin', tenant: null }]
}

/** Keeps the configured API tokens, cluster secrets and OpenID client secret out of this process's log and events. */
export function maskConfiguredSecrets(config: Pick<Config, 'api' | 'cluster'>): void {
  const { clientSecret } = config.api.oidc
  maskSecrets([...apiTokens(config).map(({ token }) => token), ...config.cluster.secret, clientSecret ?? ''])
}
