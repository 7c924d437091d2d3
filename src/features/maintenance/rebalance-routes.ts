import { type QueryOf, route } from '../../api/define-route.ts'
import { field, object, optional } from '../../api/schema.ts'
import type { Rebalance, RebalanceParameters } from './rebalance.ts'
import { REBALANCE } from './schemas.ts'

const PARAMETERS = {
  spreadPercent: field(
    'number',
    'A node moves clients away only if its connection count exceeds the mean by more than this percentage.',
  ),
  perSecond: field('number', 'Connections that each overloaded node closes per second.'),
}

/** HTTP API routes for rebalancing client connections between nodes. */
export function rebalanceRoutes(rebalance: Rebalance) {
  return [
    route('GET /rebalance', {
      role: 'read',
      tag: 'cluster',
      summary: "Show each node's connection count and how many connections a rebalance would move.",
      query: PARAMETERS,
      result: REBALANCE,
      handle: ({ query }) => rebalance.info(parseParameters(query)),
    }),
    route('POST /rebalance', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Start moving clients from nodes with too many connections to the other nodes.',
      body: object(optional(PARAMETERS)),
      result: REBALANCE,
      handle: ({ body }) => rebalance.begin(parseParameters(body)),
    }),
    route('DELETE /rebalance', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Cancel a running rebalance of client connections.',
      result: REBALANCE,
      handle: () => rebalance.cancel(),
    }),
  ]
}

function parseParameters(given: QueryOf<typeof PARAMETERS>): RebalanceParameters {
  return { spreadPercent: given.spreadPercent ?? null, perSecond: given.perSecond ?? null }
}
