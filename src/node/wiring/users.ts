import { RoleAdmin } from '../../admin/users/role-admin.ts'
import { Tokens } from '../../admin/users/tokens.ts'
import { UserAdmin } from '../../admin/users/user-admin.ts'
import { gatesOfLimits, type LimitsGate } from '../../admin/users/user-input.ts'
import type { ApiRoute } from '../../api/index.ts'
import { userRoutes } from '../../api/v1/users.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import { HiddenAddresses } from '../hidden-addresses.ts'
import type { NodeParts } from './parts.ts'

/** Returns the routes for users, roles and tokens, and makes the gRPC services accept stored tokens. */
export function wireUsers({ config, cluster, plugins, ...parts }: NodeParts): ApiRoute[] {
  const { records } = parts.ranges
  const requireLimitsGate = limitsGateOf(parts)
  const clock = civilClock(parts.clock)
  const tokens = new Tokens(records, clock, plugins.settings)
  cluster.rpc.useStoredTokens(tokens)
  const hidden = new HiddenAddresses({ config, cluster, log: parts.log })
  const listeners = hidden.listeners('builtin')
  const networkWarnings = (networks: readonly string[]): string[] => hidden.warnings(networks, listeners)
  const users = new UserAdmin({
    records,
    clock,
    requireLimitsGate,
    networkWarnings,
    passwords: plugins.passwords,
    active: usesAuth(config, 'builtin'),
    tenantFromUser: config.plugins.tenantFromUser,
    usersMax: config.api.usersPerTenantMax,
    quotas: plugins.settings,
  })
  return userRoutes({
    records,
    users,
    roles: new RoleAdmin(records, requireLimitsGate, networkWarnings, plugins.settings),
    tokens,
    settings: plugins.settings,
    storesCappedLimits: () => parts.ranges.meta.state.isOpen('capped-limits'),
  })
}

export function limitsGateOf({ ranges }: Pick<NodeParts, 'ranges'>): LimitsGate {
  return async (inputs = []) => {
    for (const gate of gatesOfLimits(inputs))
      await ranges.metaSettings.requireGate(gate, 'Cannot set these limits of a user or role yet')
  }
}
