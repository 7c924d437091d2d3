/** Who is signed in, and what they may do. The console only hides what is not allowed: the server enforces it. */
import { useRoute } from '../router.ts'
import { Store } from '../store.ts'
import type { Operation, Result } from './client.ts'
import { ACCESS, ROLES } from './operations.ts'

export type Caller = Result<'GET /whoami'>

/** Null until sign-in. Screens are rendered only while it is set. */
export const caller = new Store<Caller | null>(null)

/** Whether the caller's role and tenant allow an operation. */
export function can(name: Operation): boolean {
  if (caller.value === null) return false
  const { role, tenant } = caller.value
  const [needed, scope] = ACCESS[name]
  return ROLES.indexOf(role) >= ROLES.indexOf(needed) && (tenant === null || scope === 'tenant')
}

/**
 * Returns the tenant that the console shows. If the API token is restricted to one tenant, it is that one. Otherwise
 * the page's URL selects it.
 */
export function useTenant(): string {
  const { query } = useRoute()
  return caller.value?.tenant ?? query.tenant ?? 'default'
}
