import type { Rebalance, RebalanceWish } from '../../admin/rebalance/rebalance.ts'
import { BrokerError } from '../../base/errors.ts'
import type { ApiRequest, ApiRoute } from '../index.ts'

const WISH = {
  spreadPercent: { type: 'number', description: 'how far above the mean a node must be' },
  perSecond: { type: 'number', description: 'connections that each such node ends a second' },
} as const

/** Evening out connections, over HTTP. */
export function rebalanceRoutes(rebalance: Rebalance): ApiRoute[] {
  const place = { path: '/rebalance', tag: 'cluster' } as const
  return [
    {
      ...{ ...place, method: 'GET', role: 'read' },
      summary: 'Tells how many connections each node has, and would send elsewhere.',
      query: WISH,
      answer: ({ query }) => rebalance.info(wishOf(numbersIn(query))),
    },
    {
      ...{ ...place, method: 'POST', role: 'operate' },
      summary: 'Sends clients of nodes with too many connections to the others.',
      body: { type: 'object', properties: WISH },
      answer: ({ body }) => rebalance.begin(wishOf(body)),
    },
    {
      ...{ ...place, method: 'DELETE', role: 'operate', summary: 'Ends that: no client is sent elsewhere any more.' },
      answer: () => rebalance.cancel(),
    },
  ]
}

function numbersIn({ spreadPercent, perSecond }: ApiRequest['query']): object {
  const number = (text: string | undefined) => (text === undefined ? undefined : Number(text))
  return { spreadPercent: number(spreadPercent), perSecond: number(perSecond) }
}

function wishOf(given: unknown): RebalanceWish {
  const { spreadPercent, perSecond } = (given ?? {}) as Record<string, unknown>
  const number = (name: string, value: unknown) => {
    if (value === undefined || value === null) return null
    if (typeof value === 'number') return value
    throw new BrokerError('INVALID_ARGUMENT', `"${name}" must be a number`)
  }
  return { spreadPercent: number('spreadPercent', spreadPercent), perSecond: number('perSecond', perSecond) }
}
