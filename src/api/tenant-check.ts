import type { ApiCaller, Grant, TenantCheck } from '../rpc/access/api-access.ts'
import { PAYLOAD_ROLE } from '../rpc/access/api-roles.ts'
import type { ApiRoute } from './routes.ts'

/**
 * Throws if the state of a tenant forbids a request. Otherwise returns a grant that also ends when a state does.
 * @param changed the tenant whose data the request changes, if any
 */
export function checkTenantState(tenants: TenantCheck, caller: ApiCaller, changed: string | null, grant: Grant): Grant {
  if (caller.tenant === null && changed === null) return grant
  const refusal = () => tenants.callRefusal(caller, changed)
  if (refusal() !== null) throw refusal()
  return {
    isValid: () => refusal() === null && grant.isValid(),
    watch: (onRevoked) => {
      const unwatchToken = grant.watch(onRevoked)
      const unwatchStates = tenants.watch(() => {
        const cause = refusal()
        if (cause === null) return
        unwatch()
        onRevoked(cause)
      })
      const unwatch = () => {
        unwatchToken()
        unwatchStates()
      }
      return unwatch
    },
  }
}

/** Whether a route changes the data of the tenant in its path. A stream of messages does, by storing a subscription. */
export function changesTenant(route: Pick<ApiRoute, 'inAnyState' | 'role'>, method: string): boolean {
  if (method === 'GET' || method === 'HEAD') return 'stream' in route && route.role === PAYLOAD_ROLE
  return route.inAnyState !== true
}
