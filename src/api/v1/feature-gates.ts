import type { FeatureGateAdmin } from '../../admin/ranges/feature-gates.ts'
import type { ApiRoute, Schema } from '../index.ts'

const held: Schema = { type: 'boolean', description: 'If true, no gate opens even when all nodes support its feature.' }
const gate: Schema = {
  type: 'object',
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
  const result: Schema = { type: 'object', properties: { held } }
  const hold = { path: '/gates/hold', role: 'admin', tag: 'cluster', result } as const
  return [
    {
      method: 'GET',
      path: '/gates',
      role: 'read',
      tag: 'cluster',
      summary: 'List the feature gates, whether each is open, and the nodes that lack its feature.',
      result: { type: 'object', properties: { held, gates: { type: 'array', items: gate } } },
      answer: () => gates.list(),
    },
    {
      ...hold,
      method: 'PUT',
      summary: 'Hold closed feature gates closed, so that an upgrade can be rolled back.',
      answer: () => gates.hold(true),
    },
    {
      ...hold,
      method: 'DELETE',
      summary: 'Release the hold. Each gate opens permanently once all nodes support its feature.',
      answer: () => gates.hold(false),
    },
  ]
}
