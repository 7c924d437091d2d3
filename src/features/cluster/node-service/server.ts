import { BrokerError } from '../../../base/errors.ts'
import type { NodeNames } from '../../../cluster/node-names.ts'
import { STATEFUL_ROLES } from '../../../cluster/roles.ts'
import { LAZY_KEY_SPACE_NAMES } from '../../../kv/key-spaces.ts'
import type * as proto from '../../../rpc/generated/node.ts'
import type { StatisticsReport } from '../../../telemetry/node-stats.ts'
import type { Drain, DrainInfo } from '../../maintenance/drain.ts'
import type { LogLevelList, LogLevels } from '../../maintenance/log-levels.ts'
import type { Rebalance } from '../../maintenance/rebalance.ts'
import type { RangeAdmin } from '../../ranges/range-admin.ts'
import { PAGE_MAX, type RangeCollector } from '../../ranges/range-collector.ts'
import { parseTenant, type QuotaAdmin } from '../../tenant/quota-admin.ts'
import type { NodeClient } from './client.ts'
import {
  drainActionFromProto,
  drainStatusToProto,
  levelFromProto,
  nodeLevelToProto,
  operationFromProto,
  rangeToProto,
  replicasToProto,
  required,
  statusToProto,
} from './messages.ts'
import type { NodeStatus } from './status.ts'

/** The parts of a node that its Node service exposes. */
export interface NodeServerParts {
  nodes: NodeClient
  names: NodeNames
  status(): NodeStatus
  statistics(): StatisticsReport
  collector: RangeCollector
  rangeAdmin: RangeAdmin
  drain: Drain
  logLevels: LogLevels
  rebalance: Rebalance
  quotas: QuotaAdmin
  storedShares(): proto.StoredShare[]
}

const KEY_SPACES: readonly string[] = ['cluster', ...STATEFUL_ROLES, ...LAZY_KEY_SPACE_NAMES]

/** Implements `flockmq.node.v1.Node` with the admin classes that the HTTP API also calls. */
export class NodeServer implements proto.NodeRpc {
  readonly #parts: NodeServerParts

  constructor(parts: NodeServerParts) {
    this.#parts = parts
  }

  async getStatus({ node }: proto.NodeRequest): Promise<proto.NodeStatus> {
    const { status, nodes, names } = this.#parts
    return statusToProto(node === '' ? status() : await nodes.status(names.find(node)))
  }

  async getStatistics({ node }: proto.NodeRequest): Promise<proto.Statistics> {
    const { statistics, nodes, names } = this.#parts
    return node === '' ? statistics() : await nodes.statistics(names.find(node))
  }

  async listRanges({ service, after, limit }: proto.ListRangesRequest): Promise<proto.ListRangesResponse> {
    if (service !== '' && !KEY_SPACES.includes(service)) {
      throw new BrokerError('INVALID_ARGUMENT', `"service" must be one of ${KEY_SPACES.join(', ')}`)
    }
    if (limit > PAGE_MAX)
      throw new BrokerError('INVALID_ARGUMENT', `"limit" is ${limit} and must be at most ${PAGE_MAX}`)
    const list = await this.#parts.collector.list({
      service: service || null,
      id: null,
      after,
      limit: limit || PAGE_MAX,
    })
    return { ...list, ranges: list.ranges.map(rangeToProto) }
  }

  async getRange({ id }: proto.GetRangeRequest): Promise<proto.GetRangeResponse> {
    const explanation = await this.#parts.collector.explain(required('id', id))
    return { ...explanation, range: rangeToProto(explanation.range) }
  }

  async changeRange(request: proto.ChangeRangeRequest): Promise<proto.ChangeRangeResponse> {
    const { rangeAdmin, names } = this.#parts
    const operation = operationFromProto(request, (node) => names.find(node))
    return await rangeAdmin.act(required('range', request.range), operation)
  }

  async getDrain({ node }: proto.NodeRequest): Promise<proto.Drain> {
    return drainToProto(await this.#parts.drain.info(this.#nodeOrSelf(node)))
  }

  async startDrain({ node, perSecond }: proto.StartDrainRequest): Promise<proto.Drain> {
    return drainToProto(await this.#parts.drain.begin(this.#nodeOrSelf(node), perSecond))
  }

  async cancelDrain({ node }: proto.NodeRequest): Promise<proto.Drain> {
    return drainToProto(await this.#parts.drain.cancel(this.#nodeOrSelf(node)))
  }

  async listLogLevels(): Promise<proto.LogLevels> {
    return levelsToProto(await this.#parts.logLevels.list())
  }

  async setLogLevel(request: proto.SetLogLevelRequest): Promise<proto.LogLevels> {
    const level = levelFromProto(request.level)
    if (level === undefined) throw new BrokerError('INVALID_ARGUMENT', '"level" is required')
    return levelsToProto(await this.#parts.logLevels.set({ level, node: request.node || null }))
  }

  getRebalance(request: proto.RebalanceRequest): Promise<proto.Rebalance> {
    return this.#parts.rebalance.info(request)
  }

  startRebalance(request: proto.RebalanceRequest): Promise<proto.Rebalance> {
    return this.#parts.rebalance.begin(request)
  }

  cancelRebalance(): Promise<proto.Rebalance> {
    return this.#parts.rebalance.cancel()
  }

  async listQuotas({ tenant }: proto.TenantRequest): Promise<proto.ListQuotasResponse> {
    const list = await this.#parts.quotas.list(parseTenant(tenant))
    return { ...list, quotas: list.quotas.map(({ kind, ...quota }) => ({ ...quota, rate: kind === 'rate' })) }
  }

  async listLocalReplicas(query: proto.ListLocalReplicasRequest): Promise<proto.ListLocalReplicasResponse> {
    return replicasToProto(this.#parts.collector.localReplicas(query))
  }

  async changeLocalRange(request: proto.ChangeRangeRequest): Promise<proto.ChangeRangeResponse> {
    return await this.#parts.rangeAdmin.actLocally(required('range', request.range), operationFromProto(request))
  }

  async updateLocalDrain(request: proto.UpdateLocalDrainRequest): Promise<proto.DrainProgress> {
    return drainStatusToProto(await this.#parts.drain.updateLocal(drainActionFromProto(request)))
  }

  async updateLocalLogLevel({ level }: proto.UpdateLocalLogLevelRequest): Promise<proto.LocalLogLevel> {
    return nodeLevelToProto(this.#parts.logLevels.updateLocal(levelFromProto(level)))
  }

  async getLocalLoad(): Promise<proto.Load> {
    return this.#parts.rebalance.localLoad()
  }

  async moveLocalConnections(order: proto.MoveLocalConnectionsRequest): Promise<proto.MoveProgress> {
    return this.#parts.rebalance.moveLocal(order)
  }

  async listLocalStoredShares(): Promise<proto.StoredShares> {
    return { shares: this.#parts.storedShares() }
  }

  async getLocalUsage({ tenant }: proto.TenantRequest): Promise<proto.Usage> {
    return { used: this.#parts.quotas.localUsage(parseTenant(tenant)) }
  }

  #nodeOrSelf(node: string): string {
    return node === '' ? this.#parts.nodes.self : node
  }
}

function drainToProto({ node, id, ...status }: DrainInfo): proto.Drain {
  return { node, id, progress: drainStatusToProto(status) }
}

function levelsToProto({ nodes, silent }: LogLevelList): proto.LogLevels {
  return { nodes: nodes.map((entry) => ({ node: entry.node, ...nodeLevelToProto(entry) })), silent }
}
