import { route } from '../../../api/define-route.ts'
import { DELETION } from '../schemas.ts'
import type { DeletionAdmin } from './admin.ts'

export function tenantDeletionRoutes(admin: DeletionAdmin) {
  const requires = { problem: 'Cannot delete a tenant yet' }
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
