import type { Gates } from '../../admin/ranges/feature-gates.ts'
import type { ApiRoute, Schema } from '../index.ts'

const held: Schema = { type: 'boolean', description: 'no gate opens, although all nodes could do its feature' }
const gate: Schema = {
  type: 'object',
  properties: {
    feature: { type: 'string' },
    open: { type: 'boolean', description: 'the cluster relies on it: a program without it is refused' },
    lacking: { type: 'array', items: { type: 'string' }, description: 'nodes whose program cannot do it' },
  },
}

export function gateRoutes(gates: Gates): ApiRoute[] {
  const result: Schema = { type: 'object', properties: { held } }
  const hold = { path: '/gates/hold', role: 'admin', tag: 'cluster', result } as const
  return [
    {
      ...{ method: 'GET', path: '/gates', role: 'read', tag: 'cluster' },
      summary: 'Lists the features of the nodes, and which of them the cluster relies on.',
      result: { type: 'object', properties: { held, gates: { type: 'array', items: gate } } },
      answer: () => gates.list(),
    },
    {
      ...{ ...hold, method: 'PUT', summary: 'Keeps gates shut, so that there is a way back from an upgrade.' },
      answer: () => gates.hold(true),
    },
    {
      ...{ ...hold, method: 'DELETE', summary: 'Lets gates open, for ever, as soon as all nodes have their features.' },
      answer: () => gates.hold(false),
    },
  ]
}
