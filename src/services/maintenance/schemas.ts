/** Response schemas of the maintenance routes. */
import { COUNT, field, list, object, orNull, TEXT } from '../../api/schema.ts'

export const REBALANCE = object({
  nodes: list(
    object({
      name: TEXT,
      id: TEXT,
      connections: orNull('integer', 'null if the node did not respond.'),
      moving: object({ left: COUNT, moved: COUNT }),
      excess: field('integer', 'The number of connections that a rebalance moves off the node.'),
      error: orNull('string', 'Why the node is excluded from the rebalance, or null if it takes part.'),
    }),
  ),
  spreadPercent: field('number'),
  perSecond: field('number'),
})
