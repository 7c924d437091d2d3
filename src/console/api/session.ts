/** Who is signed in, and what they may do. The console only hides what is not allowed: the server enforces it. */

import type { Operation, Result } from '../../api-client/client.ts'
import { type Access, includesRole } from '../../rpc/access/api-roles.ts'
import { useRoute } from '../router.ts'
import { Store } from '../store.ts'

export type Caller = Result<'GET /whoami'>

/** Null until sign-in. Screens are rendered only while it is set. */
export const caller = new Store<Caller | null>(null)

let accessTable: Partial<Record<Operation, Access>> = {}

/** Loads the role of each operation from the node. Call it before the first render. */
export async function loadAccessTable(): Promise<void> {
  const response = await fetch('access.json')
  if (!response.ok) throw new Error(`HTTP status ${response.status}`)
  accessTable = await response.json()
}

/** Whether the caller's role and tenant allow an operation. */
export function can(name: Operation): boolean {
  const access = accessTable[name]
  if (caller.value === null || access === undefined) return false
  const { role, tenant } = caller.value
  const { role: required, clusterWide, anyTenant } = access
  const acceptsTenant = anyTenant || (name.includes(' /tenants/{tenant}') && !clusterWide)
  return includesRole(role, required) && (tenant === null || acceptsTenant)
}

/**
 * Returns the tenant that the console shows. If the API token is restricted to one tenant, it is that one. Otherwise
 * the page's URL selects it.
 */
export function useTenant(): string {
  const { query } = useRoute()
  return caller.value?.tenant ?? query.tenant ?? 'default'
}
