import type { TrafficRulesAdmin } from '../../admin/traffic-rules/traffic-rules-admin.ts'
import type { TrafficRule } from '../../rpc/index.ts'
import type { ApiRoute, Schema } from '../index.ts'
import { list, object, TEXT } from './session-schemas.ts'

const TAG: Schema = {
  type: 'string',
  description: "Selects the nodes that serve the rule's tenants: a tag from node.tags, or zone=ZONE.",
}
const OTHERWISE: Schema = {
  enum: ['any', 'none'],
  default: 'any',
  description:
    'What to do with clients that cannot be redirected, such as MQTT 3.x clients: `any` serves them on any node, `none` rejects them.',
}
const RULE: Schema = {
  type: 'object',
  required: ['prefix', 'tag', 'otherwise', 'nodes'],
  properties: {
    prefix: {
      type: 'string',
      description:
        'The traffic rule applies to tenants whose name starts with this prefix. * matches tenants that no other rule matches.',
    },
    tag: TAG,
    otherwise: OTHERWISE,
    nodes: {
      type: 'array',
      description: "The nodes that have the traffic rule's tag and currently accept clients.",
      items: {
        type: 'object',
        required: ['node', 'reference'],
        properties: {
          node: { type: 'string' },
          reference: {
            type: ['string', 'null'],
            description:
              'The address to which clients are redirected to reach this node (mqtt.rebalance.reference). If null, none can be redirected to it.',
          },
        },
      },
    },
  },
}

/** The HTTP API routes for traffic rules, which direct tenants to particular nodes. */
export function trafficRoutes(admin: TrafficRulesAdmin): ApiRoute[] {
  const one = { path: '/traffic/:prefix', role: 'admin', tag: 'traffic' } as const
  return [
    {
      method: 'GET',
      path: '/traffic',
      role: 'read',
      tag: 'traffic',
      summary: 'List the traffic rules. A tenant that matches no rule may use any node.',
      result: object({ rules: list(RULE) }),
      handle: () => admin.list(),
    },
    {
      ...one,
      method: 'PUT',
      result: RULE,
      summary:
        'Set a traffic rule, which assigns tenants to the nodes with a given tag. It applies to tenant names that start with the prefix.',
      body: { type: 'object', required: ['tag'], properties: { tag: TAG, otherwise: OTHERWISE } },
      handle: ({ params, body, caller }) => {
        const { tag, otherwise = 'any' } = body as Pick<TrafficRule, 'tag'> & Partial<TrafficRule>
        return admin.set({ prefix: params.prefix!, tag, otherwise }, caller.name)
      },
    },
    {
      ...one,
      method: 'DELETE',
      result: object({ prefix: TEXT }),
      summary: 'Delete the traffic rule for a tenant name prefix.',
      handle: ({ params, caller }) => admin.remove(params.prefix!, caller.name),
    },
  ]
}
