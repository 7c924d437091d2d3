import type { UserList } from '../../admin/users/user-admin.ts'
import type { ApiCaller } from '../../base/api-access.ts'
import { apiRequest } from '../api-client.ts'
import { type TenantFlags, tenantPath } from '../common-options.ts'

/** Whether the node reads the text before a `/` in a login as the tenant. Older nodes do not report it, and always do. */
export async function readsTenantFromUser(flags: TenantFlags): Promise<boolean> {
  // A token that is restricted to a tenant can list only that tenant's users.
  const caller = await apiRequest<ApiCaller>(flags, { to: 'identify the token', path: '/whoami' })
  const request = { to: 'list users', path: `${tenantPath(caller.tenant ?? flags.tenant)}/users?limit=1` }
  return (await apiRequest<Partial<UserList>>(flags, request)).tenantFromUser ?? true
}
