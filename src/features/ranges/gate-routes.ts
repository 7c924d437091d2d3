import { route } from '../../api/define-route.ts'
import type { FeatureGateAdmin } from './feature-gates.ts'
import { GATES, HOLD } from './schemas.ts'

export function gateRoutes(gates: FeatureGateAdmin) {
  return [
    route('GET /gates', {
      role: 'read',
      tag: 'cluster',
      summary:
        'List the feature gates (features that are enabled once all nodes support them), and the nodes that lack each feature.',
      result: GATES,
      handle: () => gates.list(),
    }),
    route('PUT /gates/hold', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Keep new features disabled during an upgrade, so that it can be rolled back.',
      result: HOLD,
      handle: () => gates.hold(true),
    }),
    route('DELETE /gates/hold', {
      role: 'admin',
      tag: 'cluster',
      summary:
        'Stop keeping new features disabled after an upgrade. Each feature is enabled permanently once all nodes support it.',
      result: HOLD,
      handle: () => gates.hold(false),
    }),
  ]
}
