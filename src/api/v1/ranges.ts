import type { Names } from '../../admin/node-names.ts'
import type { Steering } from '../../admin/ranges/balancer-admin.ts'
import type { Departure } from '../../admin/ranges/decommission.ts'
import type { Gates } from '../../admin/ranges/feature-gates.ts'
import type { Act, ByHand } from '../../admin/ranges/range-admin.ts'
import { type Gather, PAGE_MAX } from '../../admin/ranges/range-collector.ts'
import type { StoreInfo } from '../../admin/ranges/stores.ts'
import { BrokerError } from '../../base/errors.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import type { ApiRequest, ApiRoute, Schema } from '../index.ts'
import { gateRoutes } from './feature-gates.ts'

/** Parts of the operator's side of the ranges. */
export interface Desk {
  gather: Gather
  steering: Steering
  byHand: ByHand
  departure: Departure
  gates: Gates
  names: Names
  /** Of all nodes, as this one hears. */
  stores(): StoreInfo[]
}

const limitSchema = { type: 'integer', minimum: 1, maximum: PAGE_MAX, default: PAGE_MAX } as const
const actSchema = {
  type: 'object',
  properties: {
    at: { type: 'string', description: 'split: a key in hexadecimal, or "middle"' },
    from: { type: 'string', description: 'move: name or id of the node that gives the replica up' },
    to: { type: 'string', description: 'transfer, move: name or id of the node that gets it' },
  },
} as const

const storeSchema: Schema = {
  type: 'object',
  properties: {
    ...{ node: { type: 'string' }, id: { type: 'string' }, zone: { type: ['string', 'null'] } },
    ...{ alive: { type: 'boolean' }, draining: { type: 'boolean' }, decommissioning: { type: 'boolean' } },
    full: { type: 'boolean', description: 'too little space to go on' },
    freeBytes: { type: ['integer', 'null'], description: 'of its disk; null: it does not tell' },
    sizeBytes: { type: 'integer', description: 'of the ranges that it holds, about' },
    replicas: { type: 'integer', description: 'ranges that it holds' },
    leaders: { type: 'integer', description: 'those of them that it leads' },
  },
}

/** What operators see and do of ranges, over HTTP. */
export function rangeRoutes({ gather, steering, byHand, departure, gates, names, stores }: Desk): ApiRoute[] {
  const ranges = { tag: 'ranges', role: 'read' } as const
  const nodes = { tag: 'cluster', path: '/decommission/:node' } as const
  const balancers = { tag: 'balancers', role: 'admin' } as const
  return [
    {
      ...ranges,
      ...{ method: 'GET', path: '/ranges', summary: 'Lists ranges with their replicas, as all nodes tell them.' },
      query: {
        service: { type: 'string', enum: ['cluster', ...STATEFUL_ROLES] },
        after: { type: 'string' },
        limit: limitSchema,
      },
      answer: ({ query }) => gather.list(pageQuery(query)),
    },
    {
      ...ranges,
      ...{
        method: 'GET',
        path: '/ranges/:id',
        summary: 'Says of one range who leads, who lags, why, and what is next.',
      },
      answer: ({ params }) => gather.explain(params.id!),
    },
    {
      ...{ method: 'POST', path: '/ranges/:id/:act', role: 'admin', tag: 'ranges' },
      summary: 'Splits, transfers, moves or merges a range by hand.',
      body: actSchema,
      answer: ({ params, body }) => byHand.act(params.id!, actOf(params.act!, body, names)),
    },
    {
      ...{ ...ranges, method: 'GET', path: '/stores' },
      summary: 'Lists what the store of each node holds, and how much room it has.',
      result: { type: 'object', properties: { stores: { type: 'array', items: storeSchema } } },
      answer: () => ({ stores: stores() }),
    },
    {
      ...{ ...nodes, method: 'GET', role: 'read', summary: 'How far a node is with giving its replicas away.' },
      answer: ({ params }) => departure.info(params.node!),
    },
    {
      ...{ ...nodes, method: 'POST', role: 'admin', summary: 'Frees a node of its replicas, then ends it for ever.' },
      body: { type: 'object', properties: { yes: { type: 'boolean' } } },
      answer: ({ params, body }) => departure.begin(params.node!, (body as { yes?: unknown } | null)?.yes === true),
    },
    {
      ...{ ...nodes, method: 'DELETE', role: 'admin', summary: 'Takes a decommission back that has not ended.' },
      answer: ({ params }) => departure.cancel(params.node!),
    },
    {
      ...{ method: 'GET', path: '/balancers', role: 'read', tag: 'balancers' },
      summary: 'Lists the balancers, what they would do now, and the rules in force.',
      answer: () => steering.list(),
    },
    {
      ...{ ...balancers, method: 'PUT', path: '/balancers/rules/:name', summary: 'Sets a rule, in the whole cluster.' },
      body: { type: 'object', required: ['value'], properties: { value: { type: ['string', 'number', 'boolean'] } } },
      answer: (request) => setRule(steering, request),
    },
    {
      ...{ ...balancers, method: 'DELETE', path: '/balancers/rules/:name' },
      summary: 'Takes a rule back to what the configuration says.',
      answer: ({ params }) => steering.unset(params.name!),
    },
    ...gateRoutes(gates),
  ]
}

function pageQuery({ service, after, limit }: ApiRequest['query']) {
  const most = Number(limit ?? PAGE_MAX)
  if (!Number.isInteger(most) || most < 1 || most > PAGE_MAX) {
    throw new BrokerError('INVALID_ARGUMENT', `"limit" is "${limit}" and must be an integer from 1 to ${PAGE_MAX}`)
  }
  return { service: service ?? null, id: null, after: after ?? '', limit: most }
}

function setRule(steering: Steering, { params, body }: ApiRequest) {
  const { value } = (body ?? {}) as { value?: unknown }
  if (typeof value !== 'string' && typeof value !== 'number' && typeof value !== 'boolean') {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      'The body must be JSON with the rule\'s "value", such as {"value":"true"}',
    )
  }
  return steering.set(params.name!, String(value))
}

/** Nodes are given by name or id. */
function actOf(type: string, body: unknown, names: Names): Act {
  const { at, to, from } = (body ?? {}) as Record<string, unknown>
  const node = (name: string, value: unknown) => {
    if (typeof value === 'string') return names.find(value)
    throw new BrokerError('INVALID_ARGUMENT', `The body must be JSON that names a node in "${name}"`)
  }
  switch (type) {
    case 'split':
      if (at === 'middle') return { type, key: null }
      if (typeof at === 'string' && /^([0-9a-f]{2})+$/i.test(at)) return { type, key: at.toLowerCase() }
      throw new BrokerError('INVALID_ARGUMENT', '"at" must be a key in hexadecimal, or "middle"')
    case 'transfer':
      return { type, to: node('to', to) }
    case 'move':
      return { type, from: node('from', from), to: node('to', to) }
    case 'merge':
      return { type }
    default:
      throw new BrokerError('NOT_FOUND', `A range knows no "${type}": there are split, transfer, move and merge`)
  }
}
