import { route } from '../../api/define-route.ts'
import type { LimitsAdmin } from './limits-admin.ts'
import { LIMITS, LIMITS_CHANGE } from './schemas.ts'

export function limitRoutes(admin: LimitsAdmin) {
  return [
    route('GET /limits', {
      role: 'read',
      tag: 'settings',
      summary: "List the cluster's limits on the definitions of all tenants, with their use.",
      result: LIMITS,
      handle: () => admin.list(),
    }),
    route('PUT /limits', {
      role: 'admin',
      requires: { problem: "Cannot change the cluster's limits yet" },
      tag: 'settings',
      summary: "Change some of the cluster's limits atomically.",
      body: LIMITS_CHANGE,
      result: LIMITS,
      handle: ({ body }) => admin.change(body.limits),
    }),
  ]
}
