/** Response schemas of the maintenance routes. */

import { Type } from '@sinclair/typebox'
import { COUNT, choice, field, list, object, orNull, SILENT, TEXT } from '../../api/schema.ts'
import { LOG_LEVELS } from '../../base/logging.ts'

const LEVEL = choice(LOG_LEVELS, { type: 'string' })
export const LEVELS = object({ nodes: list(object({ node: TEXT, level: LEVEL, configured: LEVEL })), silent: SILENT })

export const DRAIN = object({
  node: field('string'),
  id: field('string'),
  draining: field('boolean'),
  inNotice: Type.Optional(
    field('boolean', 'Whether the node still accepts clients, so that load balancers can notice that it is not ready.'),
  ),
  connections: field('integer', 'Clients still connected to the node.'),
  leaders: field('integer', 'Number of ranges whose Raft leadership the node has yet to transfer.'),
  quorumAtRisk: Type.Optional(
    list(
      field('string'),
      'Ranges (at most 10 are listed) that would lose their quorum if this node stopped, with all nodes that are drained or have reserved a stop.',
    ),
  ),
})

export const STOP_CHECK = object({
  node: field('string'),
  safe: field('boolean', 'Whether the node may stop.'),
  ranges: list(TEXT, 'The ranges that need the node for their quorum, at most 10.'),
  reserved: field('boolean', 'Whether the cluster has recorded the permission. That needs its gate, and a quorum.'),
  error: Type.Optional(field('string', 'Why the permission could not be recorded. Repeat the request.')),
})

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
