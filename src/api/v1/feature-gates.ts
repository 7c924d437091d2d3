import type { FeatureGateAdmin } from '../../admin/ranges/feature-gates.ts'
import type { ApiRoute, Schema } from '../index.ts'
import { list, object } from './session-schemas.ts'

const held: Schema = {
  type: 'boolean',
  description:
    'If true, no new feature is enabled even when all nodes support it, so that an upgrade can be rolled back.',
}
const gate: Schema = {
  type: 'object',
  required: ['feature', 'open', 'lacking'],
  properties: {
    feature: { type: 'string' },
    open: { type: 'boolean', description: 'The feature is enabled, and nodes whose version lacks it are rejected.' },
    lacking: {
      type: 'array',
      items: { type: 'string' },
      description: 'Nodes whose version does not support the feature.',
    },
  },
}

export function gateRoutes(gates: FeatureGateAdmin): ApiRoute[] {
  const result = object({ held })
  const hold = { path: '/gates/hold', role: 'admin', tag: 'cluster', result } as const
  return [
    {
      method: 'GET',
      path: '/gates',
      role: 'read',
      tag: 'cluster',
      summary:
        'List the feature gates (features that are enabled once all nodes support them), and the nodes that lack each feature.',
      result: object({ held, gates: list(gate) }),
      handle: () => gates.list(),
    },
    {
      ...hold,
      method: 'PUT',
      summary: 'Keep new features disabled during an upgrade, so that it can be rolled back.',
      handle: () => gates.hold(true),
    },
    {
      ...hold,
      method: 'DELETE',
      summary:
        'Stop keeping new features disabled after an upgrade. Each feature is enabled permanently once all nodes support it.',
      handle: () => gates.hold(false),
    },
  ]
}
