import type { TrafficDesk } from '../../admin/traffic-rules/traffic-rules-admin.ts'
import type { TrafficRule } from '../../rpc/index.ts'
import type { ApiRoute, Schema } from '../index.ts'

const TAG: Schema = { type: 'string', description: 'one of node.tags, or zone=ZONE' }
const OTHERWISE: Schema = {
  enum: ['any', 'none'],
  default: 'any',
  description: 'who serves clients that cannot be sent there, MQTT 3.x ones among them: any node, or none',
}
const RULE: Schema = {
  type: 'object',
  properties: {
    prefix: { type: 'string', description: 'how the names of the tenants begin; *: those that no other rule fits' },
    ...{ tag: TAG, otherwise: OTHERWISE },
    nodes: {
      type: 'array',
      description: 'with that tag, and taking clients now',
      items: {
        type: 'object',
        properties: {
          node: { type: 'string' },
          reference: {
            type: ['string', 'null'],
            description: 'its mqtt.rebalance.reference; null: no client is sent there',
          },
        },
      },
    },
  },
}

/** Traffic rules, over HTTP. */
export function trafficRoutes(desk: TrafficDesk): ApiRoute[] {
  const one = { path: '/traffic/:prefix', role: 'admin', tag: 'traffic' } as const
  return [
    {
      ...{ method: 'GET', path: '/traffic', role: 'read', tag: 'traffic' },
      summary: 'Lists which tenants are served by which nodes; all others are served by any.',
      result: { type: 'object', properties: { rules: { type: 'array', items: RULE } } },
      answer: () => desk.list(),
    },
    {
      ...{ ...one, method: 'PUT', result: RULE },
      summary: 'Has tenants whose name begins so served by nodes with a tag, in the whole cluster.',
      body: { type: 'object', required: ['tag'], properties: { tag: TAG, otherwise: OTHERWISE } },
      answer: ({ params, body, caller }) => {
        const { tag, otherwise = 'any' } = body as Pick<TrafficRule, 'tag'> & Partial<TrafficRule>
        return desk.set({ prefix: params.prefix!, tag, otherwise }, caller.name)
      },
    },
    {
      ...{ ...one, method: 'DELETE', summary: 'Removes the rule of that prefix.' },
      answer: ({ params, caller }) => desk.remove(params.prefix!, caller.name),
    },
  ]
}
