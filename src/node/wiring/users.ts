import { RoleAdmin } from '../../admin/users/role-admin.ts'
import { Tokens } from '../../admin/users/tokens.ts'
import { UserAdmin } from '../../admin/users/user-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { userRoutes } from '../../api/v1/users.ts'
import { civilClock } from '../../base/civil-time.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { NodeParts } from './parts.ts'

/** Returns the routes for users, roles and tokens, and makes the gRPC services accept stored tokens. */
export function wireUsers({ config, cluster, ranges: { records }, plugins, ...parts }: NodeParts): ApiRoute[] {
  const clock = civilClock(parts.clock)
  const tokens = new Tokens(records, clock)
  cluster.rpcAccess.useStoredTokens(tokens)
  const users = new UserAdmin({
    records,
    clock,
    active: usesAuth(config, 'builtin'),
    tenantFromUser: config.plugins.tenantFromUser,
    usersMax: config.api.usersPerTenantMax,
  })
  return userRoutes({ records, users, roles: new RoleAdmin(records), tokens, settings: plugins.settings })
}
