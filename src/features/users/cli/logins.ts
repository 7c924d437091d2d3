/** Asks a node how it treats the logins of stored users. */

import { DEFAULT_ROLE, type RoleRule } from '../../../auth/builtin/records.ts'
import { apiRequest, apiRequestTo } from '../../../command/api-client.ts'
import type { TenantFlags } from '../../../command/common-options.ts'
import { printFailure } from '../../../command/report-error.ts'
import type { Target } from '../../../command/target.ts'
import { markStray } from '../../../domain/stray-characters.ts'

const LISTED_ROLES_MAX = 20

/** Whether the node reads the text before a `/` in a login as the tenant. */
export async function readsTenantFromUser(flags: TenantFlags): Promise<boolean> {
  // A token that is restricted to a tenant can list only that tenant's users.
  const caller = await apiRequest(flags, 'GET /whoami', { to: 'identify the token' })
  const list = await apiRequest(flags, 'GET /tenants/{tenant}/users', {
    to: 'list users',
    params: { tenant: caller.tenant ?? flags.tenant },
    query: { limit: 1 },
  })
  return list.tenantFromUser
}

/** Warns that a user without a role gets the default role, and names the others. Never rejects, because the user has already been created. */
export async function warnOfMissingRole(target: Target, tenant: string): Promise<void> {
  const request = { to: 'list roles', params: { tenant }, query: { limit: LISTED_ROLES_MAX } }
  const list = await apiRequestTo(target, 'GET /tenants/{tenant}/roles', request).catch(() => null)
  const [role, ...others] = list?.roles ?? []
  const names = [...others.map(({ name }) => markStray(name)), ...(list?.next ? ['...'] : [])]
  const advice =
    names.length === 0
      ? 'Create a role with `flockmq roles set`, and assign it with `flockmq users set USER --role ROLE`'
      : `Give it one with \`flockmq users set USER --role ROLE\`. The roles are: ${names.join(', ')}`
  printFailure(
    `warning: a user without a role gets the role "${DEFAULT_ROLE}" of tenant ${tenant}${grantOf(role?.rules)}. ${advice}`,
  )
}

function grantOf(rules: readonly RoleRule[] | undefined): string {
  if (rules === undefined) return ''
  if (rules.every(({ effect }) => effect === 'deny')) return ', which allows nothing'
  const allowsAll = (wanted: string): boolean => {
    const matching = rules.filter(({ action }) => action === 'both' || action === wanted)
    return matching.find(({ effect, topics }) => effect === 'deny' || topics.includes('#'))?.effect === 'allow'
  }
  return allowsAll('publish') && allowsAll('subscribe') ? ', which has full access to all topics' : ''
}
