import { route } from '../../api/define-route.ts'
import { object, optional } from '../../api/schema.ts'
import { REASON, STATE } from './schemas.ts'
import type { StateAdmin } from './state-admin.ts'

export function tenantStateRoutes(admin: StateAdmin) {
  const requires = { problem: 'Cannot suspend or resume a tenant yet' }
  return [
    route('GET /tenants/{tenant}/state', {
      role: 'read',
      clusterWide: true,
      tag: 'tenants',
      summary: 'Show whether a tenant is active, suspended or being deleted.',
      result: STATE,
      handle: ({ params }) => admin.show(params.tenant),
    }),
    route('POST /tenants/{tenant}/suspend', {
      role: 'admin',
      clusterWide: true,
      inAnyState: true,
      requires,
      tag: 'tenants',
      summary: 'Suspend a tenant: disconnect its clients, refuse its tokens and pause its connectors. Its data stays.',
      body: object(optional({ reason: REASON })),
      result: STATE,
      handle: ({ params, caller, body }) => admin.suspend(params.tenant, caller.name, body.reason),
    }),
    route('POST /tenants/{tenant}/resume', {
      role: 'admin',
      clusterWide: true,
      inAnyState: true,
      requires,
      tag: 'tenants',
      summary: 'Resume a suspended tenant.',
      result: STATE,
      handle: ({ params }) => admin.resume(params.tenant),
    }),
  ]
}
