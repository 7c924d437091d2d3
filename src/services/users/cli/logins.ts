/** Asks a node how it treats the logins of stored users. */

import { DEFAULT_ROLE } from '../../../auth/builtin/records.ts'
import { apiRequest, apiRequestTo } from '../../../cli/api-client.ts'
import type { TenantFlags } from '../../../cli/common-options.ts'
import { printFailure } from '../../../cli/report-error.ts'
import type { Target } from '../../../cli/target.ts'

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

/** Warns if a user without a role may use every topic. Never rejects, because the user has already been created. */
export async function warnOfFullAccess(target: Target, tenant: string): Promise<void> {
  const request = { to: 'check the default role', params: { tenant, name: DEFAULT_ROLE } }
  const role = await apiRequestTo(target, 'GET /tenants/{tenant}/roles/{name}', request).catch(() => null)
  const allowsAll = (wanted: string): boolean => {
    const rules = role!.rules.filter(({ action }) => action === 'both' || action === wanted)
    return rules.find(({ effect, topics }) => effect === 'deny' || topics.includes('#'))?.effect === 'allow'
  }
  if (role !== null && !(allowsAll('publish') && allowsAll('subscribe'))) return
  const advice = 'Give it one with `flockmq users set USER --role ROLE`, or restrict the role "default"'
  printFailure(
    `warning: a user without a role ${role === null ? 'may have' : 'has'} full access to all topics of tenant ${tenant}. ${advice}`,
  )
}
