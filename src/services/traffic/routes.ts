import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, list, object, orNull, TEXT } from '../../api/schema.ts'
import type { TrafficRulesAdmin } from './admin.ts'

const TAG = field('string', "Selects the nodes that serve the rule's tenants: a tag from node.tags, or zone=ZONE.")
const OTHERWISE = choice(['any', 'none'], {
  default: 'any',
  description:
    'What to do with clients that cannot be redirected, such as MQTT 3.x clients: `any` serves them on any node, `none` rejects them.',
})
const RULE = object({
  prefix: field(
    'string',
    'The traffic rule applies to tenants whose name starts with this prefix. * matches tenants that no other rule matches.',
  ),
  tag: TAG,
  otherwise: OTHERWISE,
  nodes: list(
    object({
      node: field('string'),
      reference: orNull(
        'string',
        'The address to which clients are redirected to reach this node (mqtt.rebalance.reference). If null, none can be redirected to it.',
      ),
    }),
    "The nodes that have the traffic rule's tag and currently accept clients.",
  ),
})

/** The HTTP API routes for traffic rules, which direct tenants to particular nodes. */
export function trafficRoutes(admin: TrafficRulesAdmin) {
  return [
    route('GET /traffic', {
      role: 'read',
      tag: 'traffic',
      summary: 'List the traffic rules. A tenant that matches no rule may use any node.',
      result: object({ rules: list(RULE) }),
      handle: () => admin.list(),
    }),
    route('PUT /traffic/{prefix}', {
      role: 'admin',
      tag: 'traffic',
      summary:
        'Set a traffic rule, which assigns tenants to the nodes with a given tag. It applies to tenant names that start with the prefix.',
      body: object({ tag: TAG, otherwise: Type.Optional(OTHERWISE) }),
      result: RULE,
      handle: ({ params, body, caller }) => {
        const { tag, otherwise = 'any' } = body
        return admin.set({ prefix: params.prefix, tag, otherwise }, caller.name)
      },
    }),
    route('DELETE /traffic/{prefix}', {
      role: 'admin',
      tag: 'traffic',
      summary: 'Delete the traffic rule for a tenant name prefix.',
      result: object({ prefix: TEXT }),
      handle: ({ params, caller }) => admin.remove(params.prefix, caller.name),
    }),
  ]
}
