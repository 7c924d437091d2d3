import { apiRequest } from '../../../cli/api-client.ts'
import type { TenantFlags } from '../../../cli/common-options.ts'

/** Whether the node reads the text before a `/` in a login as the tenant. Older nodes do not report it, and always do. */
export async function readsTenantFromUser(flags: TenantFlags): Promise<boolean> {
  // A token that is restricted to a tenant can list only that tenant's users.
  const caller = await apiRequest(flags, 'GET /whoami', { to: 'identify the token' })
  const list = await apiRequest(flags, 'GET /tenants/{tenant}/users', {
    to: 'list users',
    params: { tenant: caller.tenant ?? flags.tenant },
    query: { limit: 1 },
  })
  return list.tenantFromUser ?? true
}
