import { DEFAULT_ROLE } from '../../../auth/builtin/records.ts'
import { apiRequestTo } from '../../../cli/api-client.ts'
import { printFailure } from '../../../cli/report-error.ts'
import type { Target } from '../../../cli/target.ts'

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
