import type { TenantId } from '../../domain/ids.ts'
import {
  type Busy,
  type BusyClient,
  type BusyTenant,
  byBytes,
  byMessages,
  bySlowness,
  type MqttServiceClient,
  SAMPLE_MS,
  topBy,
} from '../../mqtt/index.ts'
import type { UnreachableNode } from '../../rpc/index.ts'

type OnNode<Item> = Item & { node: string }

export interface Top {
  /**
   * For how many seconds the clients' traffic was measured. The results are rates per second, except for queue sizes.
   */
  seconds: number
  clients: OnNode<BusyClient>[]
  slow: OnNode<BusyClient>[]
  /** The tenants with the most traffic, summed over all nodes. */
  tenants: BusyTenant[]
  silent: UnreachableNode[]
}

/** Finds the busiest and slowest clients. All nodes sample their own clients at the same time. */
export class TopClients {
  readonly #mqtt: MqttServiceClient

  constructor(mqtt: MqttServiceClient) {
    this.#mqtt = mqtt
  }

  /** Samples the clients of one tenant, or of all if `tenant` is null. Takes one second. */
  async sample(tenant: TenantId | null, limit: number): Promise<Top> {
    const { answers, silent } = await this.#mqtt.sample(tenant, limit)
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
