import { route } from '../../api/define-route.ts'
import { choice, field, list, object, record } from '../../api/schema.ts'
import { CLUSTER_LIMIT_NAMES } from '../../kv/catalog/cluster-limits.ts'
import type { LimitsAdmin } from './limits-admin.ts'

const LIMITS = object({
  limits: list(
    object({
      name: choice(CLUSTER_LIMIT_NAMES, { type: 'string' }),
      used: field('integer', 'What all tenants use together.'),
      limit: field('integer', 'The value in force.'),
      default: field('integer'),
      max: field('integer', 'The highest value that can be set.'),
    }),
  ),
})
const CHANGE = object({
  limits: record(field(['string', 'number', 'null']), {
    minProperties: 1,
    description: 'Values by name. Text such as "20k" or "12Mi" is accepted, and null restores the default.',
  }),
})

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
      requires: { gate: 'tenant-lifecycle', problem: "Cannot change the cluster's limits yet" },
      tag: 'settings',
      summary: "Change some of the cluster's limits atomically.",
      body: CHANGE,
      result: LIMITS,
      handle: ({ body }) => admin.change(body.limits),
    }),
  ]
}
