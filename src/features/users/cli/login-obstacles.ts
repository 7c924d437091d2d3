/** Explains why a stored user cannot log in, so that no command hands out a useless secret without a warning. */

import { providerNames } from '../../../auth/provider-names.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { printFailure } from '../../../command/report-error.ts'
import type { Target } from '../../../command/target.ts'
import type { Config } from '../../../config/index.ts'
import { DEFAULT_TENANT } from '../../../domain/ids.ts'

/** What the node has reported. A field is missing if the node is too old for it, or the token may not read it. */
export interface LoginFacts {
  tenant: string
  /** Whether `plugins.auth` or any listener uses the stored users. */
  active?: boolean | undefined
  disabled?: boolean | undefined
  tenantFromUser?: boolean | undefined
  state?: string | undefined
  config?: Pick<Config, 'plugins' | 'mqtt'> | undefined
}

/** Prints each obstacle once. Never rejects, because the users have already been stored. */
export async function warnOfLoginObstacles(
  target: Target,
  tenants: readonly string[],
  user: Pick<LoginFacts, 'active' | 'disabled'> = {},
): Promise<void> {
  const to = 'check the login'
  // A tenant's token may not read the configuration.
  const running = await apiRequestTo(target, 'GET /whoami', { to })
    .then((caller) => (caller.tenant ? null : apiRequestTo(target, 'GET /config', { to })))
    .catch(() => null)
  const config = running?.config as LoginFacts['config']
  const obstacles = new Set<string>()
  for (const tenant of tenants) {
    const params = { tenant }
    const [list, status] = await Promise.all([
      apiRequestTo(target, 'GET /tenants/{tenant}/users', { to, params, query: { limit: 1 } }).catch(() => null),
      apiRequestTo(target, 'GET /tenants/{tenant}/state', { to, params }).catch(() => null),
    ])
    for (const each of loginObstacles({ ...list, ...user, tenant, config, state: status?.state })) obstacles.add(each)
  }
  for (const obstacle of obstacles) printFailure(`warning: ${obstacle}`)
}

export function loginObstacles(facts: LoginFacts): string[] {
  const { tenant, disabled, state, tenantFromUser } = facts
  const obstacles = providerObstacles(facts)
  if (disabled) obstacles.push('this user cannot log in, because it is disabled. Run `flockmq users enable`')
  if (state === 'suspended') {
    obstacles.push(
      `users of tenant ${tenant} cannot log in, because it is suspended. Run \`flockmq tenants resume ${tenant}\``,
    )
  }
  if (tenantFromUser === false && tenant !== DEFAULT_TENANT) {
    obstacles.push(
      `users of tenant ${tenant} cannot log in with a password alone, because plugins.tenantFromUser is false. They need a client certificate that selects the tenant`,
    )
  }
  return obstacles
}

function providerObstacles({ active, config }: LoginFacts): string[] {
  if (active === false) {
    const auth = config?.plugins.auth
    const effect = auth === 'none' ? 'no password is checked' : 'stored users cannot log in'
    const advice =
      auth === 'file' ? 'Add the user to the users file with `flockmq passwd`, or set' : 'To use stored users, set'
    return [
      `${effect}, because this node's plugins.auth is ${auth ? `"${auth}"` : 'not "builtin"'}. ${advice} plugins.auth to builtin and restart the node`,
    ]
  }
  return Object.entries(config?.mqtt.listeners ?? {}).flatMap(([name, listener]) => {
    const auth = listener.auth ?? config!.plugins.auth
    if (!listener.enabled || providerNames(auth).includes('builtin') || auth === 'none') return []
    return `stored users cannot log in on the listener "${name}", because its auth is "${auth}"`
  })
}
