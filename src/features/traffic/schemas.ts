import { choice, field, list, object, orNull } from '../../api/schema.ts'

export const TAG = field(
  'string',
  "Selects the nodes that serve the rule's tenants: a tag from node.tags, or zone=ZONE.",
)
export const OTHERWISE = choice(['any', 'none'], {
  default: 'any',
  description:
    'What to do with clients that cannot be redirected, such as MQTT 3.x clients: `any` serves them on any node, `none` rejects them.',
})
export const RULE = object({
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
export const RULES = object({ rules: list(RULE) })
