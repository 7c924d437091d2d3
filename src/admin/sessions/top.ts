import type { TenantId } from '../../base/ids.ts'
import type { Busy, BusyClient, BusyTenant, OpenSessions } from '../../mqtt/index.ts'
import { byBytes, byMessages, bySlowness, topBy } from '../../mqtt/index.ts'
import type { AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast, UnreachableNode } from '../../rpc/broadcast.ts'

type OnNode<Item> = Item & { node: string }

export interface Top {
  /** The length of the traffic sample in seconds. All sampled values are per second, except queue sizes. */
  seconds: number
  clients: OnNode<BusyClient>[]
  slow: OnNode<BusyClient>[]
  /** The tenants with the most traffic, summed over all nodes. */
  tenants: BusyTenant[]
  silent: UnreachableNode[]
}

const SAMPLE_MS = 1_000

/** Finds the busiest and slowest clients. All nodes sample their own clients at the same time. */
export class TopClients {
  readonly #broadcast: ClusterBroadcast

  /** @param sessions the source of this node's client traffic samples, or null if this node serves no MQTT clients */
  constructor(control: AdminRpc, broadcast: ClusterBroadcast, sessions: OpenSessions | null) {
    this.#broadcast = broadcast
    control.handle('busiest', async ({ tenant, limit }) => {
      const query = { tenant: tenant as TenantId | null, limit: Number(limit), ms: SAMPLE_MS }
      return (await sessions?.busiest(query)) ?? { clients: [], slow: [], tenants: [] }
    })
  }

  /** Samples the clients of one tenant, or of all if `tenant` is null. Takes one second. */
  async sample(tenant: TenantId | null, limit: number): Promise<Top> {
    const request = { ask: 'busiest', tenant, limit }
    const { answers, silent } = await this.#broadcast.request<Busy>(request, { deadlineMs: SAMPLE_MS + 2_000 })
    const all = (pick: (busy: Busy) => BusyClient[]) =>
      answers.flatMap(({ node, answer }) => pick(answer).map((client) => ({ node: node.name, ...client })))
    const tenants = new Map<string, BusyTenant>()
    for (const { answer } of answers) for (const each of answer.tenants) addTo(tenants, each)
    return {
      seconds: SAMPLE_MS / 1_000,
      clients: topBy(
        all(({ clients }) => clients),
        limit,
        byBytes,
      ),
      slow: topBy(
        all(({ slow }) => slow),
        limit,
        bySlowness,
      ),
      tenants: topBy([...tenants.values()], limit, byMessages),
      silent,
    }
  }
}

function addTo(tenants: Map<string, BusyTenant>, { tenant, connections, messagesIn, messagesOut }: BusyTenant): void {
  const sum = tenants.get(tenant) ?? { tenant, connections: 0, messagesIn: 0, messagesOut: 0 }
  tenants.set(tenant, {
    tenant,
    connections: sum.connections + connections,
    messagesIn: sum.messagesIn + messagesIn,
    messagesOut: sum.messagesOut + messagesOut,
  })
}
