import { unreclaimableBytes } from '../../base/io/process-memory.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import { checkTenant } from '../../mqtt/validation.ts'
import * as rpc from '../../rpc/generated/monitor.ts'
import type { ServiceDefinition } from '../../rpc/index.ts'
import type { History } from '../../telemetry/history.ts'

const BETWEEN_NODES = { access: 'node', idempotent: true } as const

export const MONITOR_SERVICE: ServiceDefinition<rpc.MonitorRpc> = {
  proto: rpc.MONITOR_PROTO,
  role: null,
  methods: { getVitals: BETWEEN_NODES, getHistory: BETWEEN_NODES },
}

type Usage = Pick<rpc.Vitals, 'cpu' | 'memoryBytes' | 'received' | 'sent'>

export interface MonitorServerParts {
  history: History
  members(): readonly Member[]
  /** Returns the ids of the live nodes to which this node's RPC links are down. */
  failedLinks(): readonly string[]
  /** Returns the resource usage and message rates of this node's workers. */
  workers?(): readonly Usage[]
  clock: Clock
}

/** Serves flockmq.node.v1.Monitor. Every response covers only this node. */
export class MonitorServer implements rpc.MonitorRpc {
  readonly #parts: MonitorServerParts
  readonly #startedMs: number

  constructor(parts: MonitorServerParts) {
    this.#parts = parts
    this.#startedMs = parts.clock.monotonic()
  }

  async getVitals(): Promise<rpc.Vitals> {
    const { members, failedLinks, clock } = this.#parts
    const down = members().filter(({ state }) => state === 'suspect' || state === 'dead')
    return {
      uptimeSeconds: Math.floor((clock.monotonic() - this.#startedMs) / 1_000),
      ...this.usage(),
      unreachable: [...new Set([...down.map(({ id }) => id), ...failedLinks()])],
    }
  }

  /** Returns the resource usage and message rates of this process and its workers. */
  usage(): Usage {
    const { history, workers } = this.#parts
    const { received = 0, sent = 0 } = history.latest() ?? {}
    const total = { cpu: history.cpu, memoryBytes: unreclaimableBytes(), received, sent }
    for (const worker of workers?.() ?? []) {
      for (const name of ['cpu', 'memoryBytes', 'received', 'sent'] as const) total[name] += worker[name]
    }
    return total
  }

  async getHistory({ tenant, fromSlot }: rpc.GetHistoryRequest): Promise<rpc.GetHistoryResponse> {
    return { samples: this.#parts.history.read(tenant === '' ? null : checkTenant(tenant), fromSlot) }
  }
}
