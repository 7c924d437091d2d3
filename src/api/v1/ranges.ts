import type { NodeNames } from '../../admin/node-names.ts'
import type { BalancerAdmin } from '../../admin/ranges/balancer-admin.ts'
import type { Decommissioner } from '../../admin/ranges/decommission.ts'
import type { FeatureGateAdmin } from '../../admin/ranges/feature-gates.ts'
import type { RangeAdmin, RangeOperation } from '../../admin/ranges/range-admin.ts'
import { PAGE_MAX, type RangeCollector } from '../../admin/ranges/range-collector.ts'
import type { StoreInfo } from '../../admin/ranges/stores.ts'
import { BrokerError } from '../../base/errors.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import type { ApiRequest, ApiRoute } from '../index.ts'
import {
  BALANCER_RULE,
  BALANCERS,
  DECOMMISSION,
  RANGE_CHANGE,
  RANGE_EXPLANATION,
  RANGES,
  STORES,
} from './cluster-schemas.ts'
import { gateRoutes } from './feature-gates.ts'

/** The admin services that the HTTP API's range routes call. */
export interface RangeAdminServices {
  collector: RangeCollector
  balancerAdmin: BalancerAdmin
  rangeAdmin: RangeAdmin
  decommissioner: Decommissioner
  gates: FeatureGateAdmin
  names: NodeNames
  /** Returns the stores of all nodes, from this node's view of the cluster. */
  stores(): StoreInfo[]
}

const limitSchema = { type: 'integer', minimum: 1, maximum: PAGE_MAX, default: PAGE_MAX } as const
const operationSchema = {
  type: 'object',
  properties: {
    at: { type: 'string', description: 'For split: the key at which to split the range, in hexadecimal, or "middle".' },
    from: { type: 'string', description: 'For a move: name or id of the node that gives up its replica.' },
    to: {
      type: 'string',
      description: 'For a transfer or move: name or id of the node that receives the leadership or the replica.',
    },
  },
} as const

/** Routes for ranges, stores, decommissioning, balancers and feature gates. */
export function rangeRoutes({
  collector,
  balancerAdmin,
  rangeAdmin,
  decommissioner,
  gates,
  names,
  stores,
}: RangeAdminServices): ApiRoute[] {
  const ranges = { tag: 'ranges', role: 'read' } as const
  const nodes = { tag: 'cluster', path: '/decommission/:node', result: DECOMMISSION } as const
  const balancers = { tag: 'balancers', role: 'admin', result: BALANCER_RULE } as const
  return [
    {
      ...ranges,
      method: 'GET',
      path: '/ranges',
      summary: 'List the ranges (shards of the stored data) with their replicas.',
      query: {
        service: { type: 'string', enum: ['cluster', ...STATEFUL_ROLES] },
        after: { type: 'string' },
        limit: limitSchema,
      },
      result: RANGES,
      handle: ({ query }) => collector.list(pageQuery(query)),
    },
    {
      ...ranges,
      method: 'GET',
      path: '/ranges/:id',
      summary: "Show a range's leader, the lag of its replicas, and what the balancers will do next.",
      result: RANGE_EXPLANATION,
      handle: ({ params }) => collector.explain(params.id!),
    },
    {
      method: 'POST',
      path: '/ranges/:id/:act',
      role: 'admin',
      tag: 'ranges',
      summary: 'Run a manual operation on a range: `act` is split, transfer, move or merge.',
      body: operationSchema,
      result: RANGE_CHANGE,
      handle: ({ params, body }) => rangeAdmin.act(params.id!, parseOperation(params.act!, body, names)),
    },
    {
      ...ranges,
      method: 'GET',
      path: '/stores',
      summary: "List each node's store with its replica count, size and free disk space.",
      result: STORES,
      handle: () => ({ stores: stores() }),
    },
    {
      ...nodes,
      method: 'GET',
      role: 'read',
      summary: "Show the progress of a node's decommission, or what starting one would involve.",
      handle: ({ params }) => decommissioner.info(params.node!),
    },
    {
      ...nodes,
      method: 'POST',
      role: 'admin',
      summary: 'Move all replicas off a node and remove it from the cluster permanently.',
      body: { type: 'object', properties: { yes: { type: 'boolean' } } },
      handle: ({ params, body }) =>
        decommissioner.begin(params.node!, (body as { yes?: unknown } | null)?.yes === true),
    },
    {
      ...nodes,
      method: 'DELETE',
      role: 'admin',
      summary: 'Cancel a decommission that has not finished.',
      handle: ({ params }) => decommissioner.cancel(params.node!),
    },
    {
      method: 'GET',
      path: '/balancers',
      role: 'read',
      tag: 'balancers',
      summary: 'List the balancers that place ranges on nodes, with their planned actions and the rules in effect.',
      result: BALANCERS,
      handle: () => balancerAdmin.list(),
    },
    {
      ...balancers,
      method: 'PUT',
      path: '/balancers/rules/:name',
      summary: 'Set a rule of the range balancers for the whole cluster.',
      body: { type: 'object', required: ['value'], properties: { value: { type: ['string', 'number', 'boolean'] } } },
      handle: ({ params, body }) => balancerAdmin.set(params.name!, String((body as { value: unknown }).value)),
    },
    {
      ...balancers,
      method: 'DELETE',
      path: '/balancers/rules/:name',
      summary: 'Reset a rule of the range balancers to its configured or default value.',
      handle: ({ params }) => balancerAdmin.unset(params.name!),
    },
    ...gateRoutes(gates),
  ]
}

function pageQuery({ service, after = '', limit }: ApiRequest['query']) {
  return { service: service ?? null, id: null, after, limit: Number(limit ?? PAGE_MAX) }
}

/** Parses a range operation from the request. Nodes may be given by name or id. */
function parseOperation(type: string, body: unknown, names: NodeNames): RangeOperation {
  const { at, to, from } = (body ?? {}) as Record<string, unknown>
  const node = (name: string, value: unknown) => {
    if (typeof value === 'string') return names.find(value)
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `The request body must be a JSON object whose field "${name}" is the name or id of a node`,
    )
  }
  switch (type) {
    case 'split':
      if (at === 'middle') return { type, key: null }
      if (typeof at === 'string' && /^([0-9a-f]{2})+$/i.test(at)) return { type, key: at.toLowerCase() }
      throw new BrokerError('INVALID_ARGUMENT', 'The split point "at" must be a key in hexadecimal, or "middle"')
    case 'transfer':
      return { type, to: node('to', to) }
    case 'move':
      return { type, from: node('from', from), to: node('to', to) }
    case 'merge':
      return { type }
    default:
      throw new BrokerError('NOT_FOUND', `Unknown range operation "${type}": use split, transfer, move or merge`)
  }
}
