import { BrokerError } from '../../base/errors.ts'
import { toCivil } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member, MemberList } from '../../cluster/member-list.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { shownState } from '../../cluster/underlay/index.ts'
import type { NodeId, TenantId } from '../../domain/ids.ts'
import type { SlowNode } from '../../kv/controller/slow-nodes.ts'
import type { MonitorRpc, Vitals } from '../../rpc/generated/monitor.ts'
import type { BalancingProgress, SettingsComparison, SilentNode } from '../../rpc/generated/node.ts'
import type { ServiceClient } from '../../rpc/index.ts'
import { SLOT_MS } from '../../telemetry/history.ts'
import type { DamageStatus, NodeStatus } from '../cluster/node-service/status.ts'
import type { StoreInfo } from '../ranges/stores.ts'
import { type ClusterHealth, clusterHealth, isUp, type NodeCondition } from './cluster-health.ts'
import { type MergedHistory, mergeHistories } from './history.ts'
import type { ClusterTolerance } from './placement.ts'

export interface MonitorOptions {
  monitors: ServiceClient<MonitorRpc>
  status(node: NodeId, deadlineMs: number): Promise<NodeStatus>
  members(): MemberList
  names: NodeNames
  stores(): StoreInfo[]
  /** Returns the size of the disk that holds a node's data directory, or null if it is not reported. */
  diskBytes(node: NodeId): number | null
  settings(): SettingsComparison
  slowNodes(): SlowNode[]
  /** Returns the failures that the cluster tolerates in addition to those of the nodes in `down`. */
  tolerance(down: readonly string[]): ClusterTolerance
  isCutOff(): boolean
  balancing(): BalancingProgress
  clock: Clock
}

export interface NodeOverview extends NodeCondition, Pick<Member, 'address' | 'state' | 'since' | 'version' | 'zone'> {
  roles: readonly string[]
  self: boolean
  /** Why the node did not respond, or null if it did. */
  error: string | null
  damage: DamageStatus | null
  slow: SlowNode | null
  connections: number | null
  /**
   * The statistics that the node reports about itself. Null if it did not respond, or if its release does not report
   * them.
   */
  vitals: Omit<Vitals, 'unreachable'> | null
  store: (Pick<StoreInfo, 'full' | 'freeBytes' | 'sizeBytes' | 'replicas' | 'leaders'> & DiskSize) | null
}

interface DiskSize {
  diskBytes: number | null
}

export interface ClusterOverview extends ClusterHealth {
  name: string
  tolerance: ClusterTolerance
  balancing: BalancingProgress
  settings: SettingsComparison
  nodes: NodeOverview[]
}

export interface ClusterHistory extends Omit<MergedHistory, 'slots'> {
  intervalSeconds: number
  /** For each sample of the traffic history, the end of the time interval that it covers, in ms since 1970. */
  times: number[]
  silent: SilentNode[]
}

/** Timeout for each node's response when collecting the cluster overview, so that a hung node cannot block it. */
const DEADLINE_MS = 1_500

/** Collects the state and the traffic history of the whole cluster. */
export class Monitor {
  readonly #options: MonitorOptions

  constructor(options: MonitorOptions) {
    this.#options = options
  }

  async overview(): Promise<ClusterOverview> {
    const { cluster, members } = this.#options.members()
    const stores = new Map(this.#options.stores().map((store) => [store.id, store]))
    const nodes = await Promise.all(
      members.filter(({ state }) => state !== 'left').map((member) => this.#describe(member, stores.get(member.id))),
    )
    const tolerance = this.#options.tolerance(nodes.filter((node) => !isUp(node)).map(({ id }) => id))
    const balancing = this.#options.balancing()
    const health = clusterHealth(nodes, tolerance, this.#options.isCutOff())
    return { name: cluster.name, ...health, tolerance, balancing, settings: this.#options.settings(), nodes }
  }

  /** Returns the last `seconds` of a tenant's traffic, or of all traffic. */
  async history(tenant: TenantId | null, seconds: number): Promise<ClusterHistory> {
    const { monitors, clock } = this.#options
    const toSlot = Math.floor(clock.now() / SLOT_MS)
    const fromSlot = Math.max(0, toSlot - Math.ceil((seconds * 1_000) / SLOT_MS) + 1)
    const { answers, silent } = await monitors.all((node) => node.getHistory({ tenant: tenant ?? '', fromSlot }))
    const samples = answers.map(({ answer }) => answer.samples)
    const { slots, ...columns } = mergeHistories(samples, fromSlot, toSlot)
    const times = slots.map((slot) => toCivil(clock, slot * SLOT_MS))
    return { intervalSeconds: SLOT_MS / 1_000, times, ...columns, silent }
  }

  async #describe(member: Member, store: StoreInfo | undefined): Promise<NodeOverview> {
    const { monitors, names, diskBytes } = this.#options
    const { id, address, state, since, version, zone, roles, self, stopped = false } = member
    const [status, vitals] =
      state === 'dead'
        ? [`it is ${shownState(member)}`, '']
        : await Promise.all([
            this.#options.status(id, DEADLINE_MS).catch(messageOf),
            monitors.on(id).getVitals({}, { deadlineMs: DEADLINE_MS }).catch(messageOf),
          ])
    const node: NodeOverview = {
      id,
      name: names.of(id),
      address,
      state,
      stopped,
      since,
      version,
      zone,
      roles,
      self,
      draining: store?.draining ?? false,
      decommissioning: store?.decommissioning ?? false,
      error: null,
      health: null,
      damage: typeof status === 'string' ? null : (status.damage ?? null),
      slow: this.#options.slowNodes().find((slow) => slow.id === id) ?? null,
      connections: null,
      unreachable: null,
      vitals: null,
      store: null,
    }
    if (store !== undefined) {
      const { full, freeBytes, sizeBytes, replicas, leaders } = store
      node.store = { full, freeBytes, diskBytes: diskBytes(id), sizeBytes, replicas, leaders }
    }
    if (typeof status === 'string') return { ...node, error: names.replaceIds(status) }
    const { ready, reasons, draining = false } = status.health
    const responding = { ...node, draining, health: { ready, reasons }, connections: status.connections }
    if (typeof vitals === 'string') return responding
    const { unreachable, ...usage } = vitals
    return { ...responding, unreachable, vitals: usage }
  }
}

function messageOf(error: unknown): string {
  if (error instanceof BrokerError) return error.message
  throw error
}
