import { route } from '../../../api/define-route.ts'
import { choice, field, list, nullable, object, orNull, record, TEXT } from '../../../api/schema.ts'
import { TENANT_STATES } from '../../../tenant/index.ts'
import type { DeletionAdmin } from './admin.ts'
import { DELETION_STEPS } from './progress.ts'

const DELETION = object({
  tenant: TEXT,
  state: choice(TENANT_STATES),
  counts: record(field('integer'), {
    description: 'What the tenant has, by kind, such as `users` or `sessions`. A kind with nothing is left out.',
  }),
  uncounted: list(field('string', 'Why a service is missing from `counts`.')),
  comesBack: list(field('string', 'Something that a configuration file or an outside provider would bring back.')),
  progress: nullable(
    object({
      step: choice(DELETION_STEPS),
      waitingFor: list(field('string', 'A node that has not yet ended its work for the tenant.')),
      problem: orNull('string', 'Why the step has failed so far. The cluster keeps trying.'),
    }),
  ),
})

export function tenantDeletionRoutes(admin: DeletionAdmin) {
  const requires = { gate: 'tenant-lifecycle', problem: 'Cannot delete a tenant yet' } as const
  return [
    route('GET /tenants/{tenant}/deletion', {
      role: 'read',
      clusterWide: true,
      requires,
      tag: 'tenants',
      summary:
        'Show what deleting a tenant would remove, and the progress of its deletion, which is null once that has ended.',
      result: DELETION,
      handle: ({ params }) => admin.show(params.tenant),
    }),
    route('DELETE /tenants/{tenant}', {
      role: 'admin',
      clusterWide: true,
      inAnyState: true,
      requires,
      tag: 'tenants',
      summary:
        'Start to delete a tenant with all its data. The cluster finishes in the background, and cannot be stopped.',
      result: DELETION,
      handle: ({ params, caller }) => admin.start(params.tenant, caller.name),
    }),
  ]
}
