/**
 * Sends and serves calls of the Node service over the legacy JSON control channel, which nodes of release 0.1 use
 * instead of gRPC.
 */
import { BrokerError } from '../../../base/errors.ts'
import { LOG_LEVELS, type LogLevel } from '../../../base/logging.ts'
import type { RedirectRequest } from '../../../mqtt/index.ts'
import type { NodeRpc } from '../../../rpc/generated/node.ts'
import type { CallContext, LegacyAdapter } from '../../../rpc/index.ts'
import type { ControlRequest, LegacyControl } from '../../../rpc/legacy-control.ts'
import { parseNodeStats } from '../../../telemetry/node-stats.ts'
import type { DrainAction, DrainStatus } from '../../maintenance/drain.ts'
import type { NodeLogLevel } from '../../maintenance/log-levels.ts'
import type { MoveProgress } from '../../maintenance/rebalance.ts'
import type { RangeOperation } from '../../ranges/range-admin.ts'
import type { RangeQuery, ReplicaReportPage } from '../../ranges/views.ts'
import { parseTenant } from '../../tenant/quota-admin.ts'
import {
  drainActionFromProto,
  drainStatusToProto,
  levelFromProto,
  nodeLevelToProto,
  operationFromProto,
  replicasToProto,
  statusToProto,
} from './messages.ts'
import type { NodeServerParts } from './server.ts'
import type { NodeStatus } from './status.ts'

/** Returns an adapter that sends Node service calls as JSON requests, for nodes that run an older release. */
export function legacyNodeAdapter(control: Pick<LegacyControl, 'request'>): LegacyAdapter<NodeRpc> {
  return (node) => {
    const send = async <Response>(request: ControlRequest, { deadlineMs }: CallContext) =>
      (await control.request(node, request, deadlineMs)) as Response
    return {
      getStatus: async (_request, call) => statusToProto(await send<NodeStatus>({ ask: 'status' }, call)),
      getStatistics: async (_request, call) => {
        const response = await send<{ publishes?: unknown }>({ ask: 'figures' }, call)
        return { ...parseNodeStats(response), publishes: response.publishes === true }
      },
      listLocalReplicas: async (query, call) => {
        const page = await send<ReplicaReportPage>({ ask: 'ranges', ...query }, call)
        if (Array.isArray(page.ranges)) return replicasToProto(page)
        throw new BrokerError('UNAVAILABLE', 'A node sent an invalid response to a query about its ranges')
      },
      changeLocalRange: (request, call) =>
        send({ ask: 'act', range: request.range, act: operationFromProto(request) }, call),
      updateLocalDrain: async (request, call) =>
        drainStatusToProto(await send<DrainStatus>({ ask: 'drain', order: drainActionFromProto(request) }, call)),
      updateLocalLogLevel: async ({ level }, call) =>
        nodeLevelToProto(await send<NodeLogLevel>({ ask: 'log-level', set: levelFromProto(level) }, call)),
      getLocalLoad: (_request, call) => send({ ask: 'connections' }, call),
      moveLocalConnections: async (order, call) =>
        (await send<{ moving: MoveProgress }>({ ask: 'move-connections', order }, call)).moving,
      getLocalUsage: async ({ tenant }, call) => ({ used: await send({ ask: 'quotas', tenant }, call) }),
    }
  }
}

/**
 * Serves the admin requests of nodes that run an older release. Drain and rebalance requests are not validated here,
 * because their services validate them.
 */
export function serveLegacyNodes(control: Pick<LegacyControl, 'handle'>, parts: NodeServerParts): void {
  control.handle('status', () => parts.status())
  control.handle('figures', () => parts.statistics())
  control.handle('ranges', (request) => parts.collector.localReplicas(parseQuery(request)))
  control.handle('act', (request) => parts.rangeAdmin.actLocally(...parseOperation(request)))
  control.handle('drain', ({ order }) => parts.drain.updateLocal(order as DrainAction))
  control.handle('log-level', ({ set }) => parts.logLevels.updateLocal(parseLevel(set)))
  control.handle('connections', () => parts.rebalance.localLoad())
  control.handle('move-connections', ({ order }) => ({ moving: parts.rebalance.moveLocal(order as RedirectRequest) }))
  control.handle('quotas', ({ tenant }) => parts.quotas.localUsage(parseTenant(tenant)))
}

function parseQuery({ service, id, after, limit }: ControlRequest): RangeQuery {
  const text = (value: unknown) => (typeof value === 'string' ? value : null)
  return {
    service: text(service),
    id: text(id),
    after: text(after) ?? '',
    limit: typeof limit === 'number' ? limit : 0,
  }
}

function parseOperation({ range, act }: ControlRequest): [string, RangeOperation] {
  const { type, key, to, from } = (act ?? {}) as Record<string, unknown>
  const isText = (value: unknown) => typeof value === 'string'
  const valid =
    (type === 'split' && (key === null || isText(key))) ||
    (type === 'transfer' && isText(to)) ||
    (type === 'move' && isText(to) && isText(from)) ||
    type === 'merge'
  if (isText(range) && valid) return [range, act as RangeOperation]
  throw new BrokerError(
    'INVALID_ARGUMENT',
    "This node's version does not support the range operation: upgrade the node",
  )
}

function parseLevel(level: unknown): LogLevel | null | undefined {
  if (level === undefined || level === null) return level
  const known = LOG_LEVELS.find((each) => each === level)
  if (known !== undefined) return known
  throw new BrokerError(
    'INVALID_ARGUMENT',
    'Cannot change the log level: this node does not support that level; see `flockmq log-level --help`',
  )
}
