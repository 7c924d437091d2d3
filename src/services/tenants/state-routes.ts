import { route } from '../../api/define-route.ts'
import { choice, field, object, optional, orNull, refine, TEXT } from '../../api/schema.ts'
import { TENANT_STATES } from '../../tenant/index.ts'
import type { StateAdmin } from './state-admin.ts'
import { REASON_CHARS_MAX } from './state-records.ts'

const REASON = refine(field('string', 'A note for operators. The tenant never sees it.'), {
  maxLength: REASON_CHARS_MAX,
})
const STATE = object({
  tenant: TEXT,
  state: choice(TENANT_STATES),
  reason: REASON,
  by: orNull('string', 'The name of the token that set the state, or null if the tenant is active.'),
  sinceMs: orNull('integer', 'When the state was set, in milliseconds since 1970, or null if the tenant is active.'),
})

export function tenantStateRoutes(admin: StateAdmin) {
  const requires = { gate: 'tenant-lifecycle', problem: 'Cannot suspend or resume a tenant yet' } as const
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
