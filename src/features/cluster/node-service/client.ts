import { BrokerError } from '../../../base/errors.ts'
import type { LogLevel } from '../../../base/logging.ts'
import type { NodeId, TenantId } from '../../../domain/ids.ts'
import type { RedirectRequest } from '../../../mqtt/index.ts'
import type { NodeRpc, StoredShare } from '../../../rpc/generated/node.ts'
import type { BroadcastResult, ServiceCallOptions, ServiceClient, ServiceHost } from '../../../rpc/index.ts'
import { KNOWN_MS_MAX } from '../../../rpc/no-response.ts'
import { UnreachableError } from '../../../rpc/services/transport.ts'
import type { StatisticsReport } from '../../../telemetry/node-stats.ts'
import type { DrainAction, DrainStatus } from '../../maintenance/drain.ts'
import type { NodeLogLevel } from '../../maintenance/log-levels.ts'
import type { LoadReport, MoveProgress } from '../../maintenance/rebalance.ts'
import type { RangeOperation, RangeOperationResult } from '../../ranges/range-admin.ts'
import type { RangeQuery, ReplicaReportPage } from '../../ranges/views.ts'
import type { Usage } from '../../tenant/quota-admin.ts'
import {
  drainActionToProto,
  drainStatusFromProto,
  levelToProto,
  nodeLevelFromProto,
  operationToProto,
  replicasFromProto,
  statusFromProto,
} from './messages.ts'
import { NODE_SERVICE } from './service.ts'
import type { NodeStatus } from './status.ts'

/** `flockmq status` waits for the shares, so a node that does not respond must not delay it for long. */
const SHARES_MS_MAX = 1_000

/**
 * A client for the Node gRPC service. Each call concerns a single node. The admin API combines the responses of several
 * nodes into cluster-wide results.
 */
export class NodeClient {
  readonly #nodes: ServiceClient<NodeRpc>

  constructor(services: ServiceHost) {
    this.#nodes = services.client(NODE_SERVICE)
  }

  get self(): NodeId {
    return this.#nodes.self
  }

  async status(node: NodeId, options?: ServiceCallOptions): Promise<NodeStatus> {
    return statusFromProto(await this.#nodes.on(node).getStatus({}, options).catch(timeOutIfUnreachable))
  }

  statistics(node: NodeId): Promise<StatisticsReport> {
    return this.#nodes.on(node).getStatistics({})
  }

  async replicas(node: NodeId, query: RangeQuery): Promise<ReplicaReportPage> {
    return replicasFromProto(await this.#nodes.on(node).listLocalReplicas(query))
  }

  changeRange(leader: NodeId, range: string, operation: RangeOperation): Promise<RangeOperationResult> {
    return this.#nodes.on(leader).changeLocalRange(operationToProto(range, operation)).catch(timeOutIfUnreachable)
  }

  async updateDrain(node: NodeId, action: DrainAction): Promise<DrainStatus> {
    return drainStatusFromProto(
      await this.#nodes.on(node).updateLocalDrain(drainActionToProto(action)).catch(timeOutIfUnreachable),
    )
  }

  updateLogLevels(level: LogLevel | null | undefined, only: NodeId | null): Promise<BroadcastResult<NodeLogLevel>> {
    const request = { level: levelToProto(level) }
    const options = { only, deadlineMs: level === undefined ? undefined : KNOWN_MS_MAX }
    return this.#nodes.all(async (node) => nodeLevelFromProto(await node.updateLocalLogLevel(request)), options)
  }

  load(node: NodeId): Promise<LoadReport> {
    return this.#nodes.on(node).getLocalLoad({})
  }

  moveConnections(node: NodeId, order: RedirectRequest): Promise<MoveProgress> {
    return this.#nodes.on(node).moveLocalConnections(order)
  }

  storedShares(): Promise<BroadcastResult<readonly StoredShare[]>> {
    return this.#nodes.all(async (node) => (await node.listLocalStoredShares({})).shares, { deadlineMs: SHARES_MS_MAX })
  }

  usage(tenant: TenantId): Promise<BroadcastResult<Usage>> {
    return this.#nodes.all(async (node) => (await node.getLocalUsage({ tenant })).used)
  }
}

/**
 * Converts an "unreachable node" error to TIMEOUT (HTTP 504). Clients of the HTTP API may depend on that.
 */
function timeOutIfUnreachable(error: unknown): never {
  throw error instanceof UnreachableError ? new BrokerError('TIMEOUT', error.message, { cause: error }) : error
}
