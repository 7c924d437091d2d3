import { type Static, Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, object, optional } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import { LAZY_KEY_SPACE_NAMES } from '../../kv/key-spaces.ts'
import type { BalancerAdmin } from './balancer-admin.ts'
import type { Decommissioner } from './decommission.ts'
import type { FeatureGateAdmin } from './feature-gates.ts'
import { gateRoutes } from './gate-routes.ts'
import type { RangeAdmin, RangeOperation } from './range-admin.ts'
import { PAGE_MAX, type RangeCollector } from './range-collector.ts'
import {
  BALANCER_LIST,
  BALANCER_RULE,
  DECOMMISSION,
  RANGE_CHANGE,
  RANGE_EXPLANATION,
  RANGES,
  STORES,
} from './schemas.ts'
import type { StoreInfo } from './stores.ts'

/** The admin classes that the HTTP API's range routes call. */
export interface RangeAdmins {
  collector: RangeCollector
  balancerAdmin: BalancerAdmin
  rangeAdmin: RangeAdmin
  decommissioner: Decommissioner
  gates: FeatureGateAdmin
  names: NodeNames
  /** Returns the stores of all nodes, from this node's view of the cluster. */
  stores(): StoreInfo[]
}

const limitSchema = Type.Integer({ minimum: 1, maximum: PAGE_MAX, default: PAGE_MAX })
const operationSchema = object(
  optional({
    at: field('string', 'For split: the key at which to split the range, in hexadecimal, or "middle".'),
    from: field('string', 'For a move: name or id of the node that gives up its replica.'),
    to: field('string', 'For a transfer or move: name or id of the node that receives the leadership or the replica.'),
  }),
)

/** Routes for ranges, stores, decommissioning, balancers and feature gates. */
export function rangeRoutes({
  collector,
  balancerAdmin,
  rangeAdmin,
  decommissioner,
  gates,
  names,
  stores,
}: RangeAdmins) {
  return [
    route('GET /ranges', {
      role: 'read',
      tag: 'ranges',
      summary: 'List the ranges (shards of the stored data) with their replicas.',
      query: {
        service: choice(['cluster', ...STATEFUL_ROLES, ...LAZY_KEY_SPACE_NAMES], { type: 'string' }),
        after: field('string'),
        limit: limitSchema,
      },
      result: RANGES,
      handle: ({ query: { service = null, after = '', limit = PAGE_MAX } }) =>
        collector.list({ service, id: null, after, limit }),
    }),
    route('GET /ranges/{id}', {
      role: 'read',
      tag: 'ranges',
      summary: "Show a range's leader, the lag of its replicas, and what the balancers will do next.",
      result: RANGE_EXPLANATION,
      handle: ({ params }) => collector.explain(params.id),
    }),
    route('POST /ranges/{id}/{act}', {
      role: 'admin',
      tag: 'ranges',
      summary: 'Run a manual operation on a range: `act` is split, transfer, move or merge.',
      body: operationSchema,
      result: RANGE_CHANGE,
      handle: ({ params, body }) => rangeAdmin.act(params.id, parseOperation(params.act, body, names)),
    }),
    route('GET /stores', {
      role: 'read',
      tag: 'ranges',
      summary: "List each node's store with its replica count, size and free disk space.",
      result: STORES,
      handle: () => ({ stores: stores() }),
    }),
    route('GET /decommission/{node}', {
      role: 'read',
      tag: 'cluster',
      summary: "Show the progress of a node's decommission, or what starting one would involve.",
      result: DECOMMISSION,
      handle: ({ params }) => decommissioner.progress(params.node),
    }),
    route('POST /decommission/{node}', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Move all replicas off a node and remove it from the cluster permanently.',
      body: object({ yes: Type.Optional(field('boolean')) }),
      result: DECOMMISSION,
      handle: ({ params, body }) => decommissioner.begin(params.node, body.yes === true),
    }),
    route('DELETE /decommission/{node}', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Cancel a decommission that has not finished.',
      result: DECOMMISSION,
      handle: ({ params }) => decommissioner.cancel(params.node),
    }),
    route('GET /balancers', {
      role: 'read',
      tag: 'balancers',
      summary: 'List the balancers that place ranges on nodes, with their planned actions and the policies in effect.',
      result: BALANCER_LIST,
      handle: () => balancerAdmin.list(),
    }),
    route('PUT /balancers/rules/{name}', {
      role: 'admin',
      tag: 'balancers',
      summary: 'Set a balancer policy for the whole cluster.',
      body: object({ value: field(['string', 'number', 'boolean']) }),
      result: BALANCER_RULE,
      handle: ({ params, body }) => balancerAdmin.set(params.name, String(body.value)),
    }),
    route('DELETE /balancers/rules/{name}', {
      role: 'admin',
      tag: 'balancers',
      summary: 'Reset a balancer policy to its configured or default value.',
      result: BALANCER_RULE,
      handle: ({ params }) => balancerAdmin.unset(params.name),
    }),
    ...gateRoutes(gates),
  ]
}

/** Parses a range operation from the request. Nodes may be given by name or id. */
function parseOperation(
  type: string,
  { at, to, from }: Static<typeof operationSchema>,
  names: NodeNames,
): RangeOperation {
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
