import { route } from '../../api/define-route.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { SpaceReports } from './reports.ts'
import { SPACE, spaceView } from './view.ts'

export function spaceRoutes(reports: SpaceReports, names: Pick<NodeNames, 'of'>) {
  return [
    route('GET /space', {
      role: 'read',
      tag: 'cluster',
      summary: 'Show the time until disk space is short, and the tenants that are stopped because it is.',
      result: SPACE,
      handle: () => spaceView(reports, names, null),
    }),
    route('GET /tenants/{tenant}/space', {
      role: 'read',
      tag: 'tenants',
      summary: 'Show the time until disk space is short, and whether the tenant is stopped because it is.',
      result: SPACE,
      handle: ({ params }) => spaceView(reports, names, params.tenant),
    }),
  ]
}
