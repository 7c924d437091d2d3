import type { Rebalance, RebalanceParameters } from '../../admin/rebalance/rebalance.ts'
import type { ApiRoute } from '../index.ts'
import { REBALANCE } from './cluster-schemas.ts'

const PARAMETERS = {
  spreadPercent: {
    type: 'number',
    description:
      'A node moves clients away only if its connection count exceeds the mean by more than this percentage.',
  },
  perSecond: { type: 'number', description: 'Connections that each overloaded node closes per second.' },
} as const

/** HTTP API routes for rebalancing client connections between nodes. */
export function rebalanceRoutes(rebalance: Rebalance): ApiRoute[] {
  const place = { path: '/rebalance', tag: 'cluster', result: REBALANCE } as const
  return [
    {
      ...place,
      method: 'GET',
      role: 'read',
      summary: "Show each node's connection count and how many connections a rebalance would move.",
      query: PARAMETERS,
      handle: ({ query }) => rebalance.info(parseParameters(query)),
    },
    {
      ...place,
      method: 'POST',
      role: 'operate',
      summary: 'Start moving clients from nodes with too many connections to the other nodes.',
      body: { type: 'object', properties: PARAMETERS },
      handle: ({ body }) => rebalance.begin(parseParameters(body)),
    },
    {
      ...place,
      method: 'DELETE',
      role: 'operate',
      summary: 'Cancel a running rebalance of client connections.',
      handle: () => rebalance.cancel(),
    },
  ]
}

/** Extracts the rebalance parameters from a request's query or body, which has already been validated. */
function parseParameters(given: unknown): RebalanceParameters {
  const { spreadPercent, perSecond } = (given ?? {}) as Record<string, unknown>
  const number = (value: unknown) => (value === undefined ? null : Number(value))
  return { spreadPercent: number(spreadPercent), perSecond: number(perSecond) }
}
