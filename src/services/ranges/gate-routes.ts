import { route } from '../../api/define-route.ts'
import { field, list, object } from '../../api/schema.ts'
import type { FeatureGateAdmin } from './feature-gates.ts'

const held = field(
  'boolean',
  'If true, no new feature is enabled even when all nodes support it, so that an upgrade can be rolled back.',
)
const gate = object({
  feature: field('string'),
  open: field('boolean', 'The feature is enabled, and nodes whose version lacks it are rejected.'),
  opening: field(
    'boolean',
    'The gate has opened, but the feature waits for the check of which tenants already use its topic prefix.',
  ),
  lacking: list(field('string'), 'Nodes whose version does not support the feature.'),
})

export function gateRoutes(gates: FeatureGateAdmin) {
  const result = object({ held })
  return [
    route('GET /gates', {
      role: 'read',
      tag: 'cluster',
      summary:
        'List the feature gates (features that are enabled once all nodes support them), and the nodes that lack each feature.',
      result: object({ held, gates: list(gate) }),
      handle: () => gates.list(),
    }),
    route('PUT /gates/hold', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Keep new features disabled during an upgrade, so that it can be rolled back.',
      result,
      handle: () => gates.hold(true),
    }),
    route('DELETE /gates/hold', {
      role: 'admin',
      tag: 'cluster',
      summary:
        'Stop keeping new features disabled after an upgrade. Each feature is enabled permanently once all nodes support it.',
      result,
      handle: () => gates.hold(false),
    }),
  ]
}
