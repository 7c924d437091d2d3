import type { TenantId } from '../../base/ids.ts'
import type { Busy, BusyClient, BusyTenant, OpenSessions } from '../../mqtt/index.ts'
import { byBytes, byMessages, bySlowness, most } from '../../mqtt/index.ts'
import type { Control } from '../../rpc/admin-rpc.ts'
import type { Everywhere, SilentNode } from '../../rpc/broadcast.ts'

type OnNode<Item> = Item & { node: string }

export interface Top {
  /** How long was looked, in seconds: all figures are for one of them, but what waits. */
  seconds: number
  clients: OnNode<BusyClient>[]
  slow: OnNode<BusyClient>[]
  /** Over all nodes. */
  tenants: BusyTenant[]
  silent: SilentNode[]
}

const LOOK_MS = 1_000

/** Who keeps the cluster busy now: each node looks at its own, all at the same time. */
export class TopClients {
  readonly #everywhere: Everywhere

  /** @param sessions null: this node serves no clients */
  constructor(control: Control, everywhere: Everywhere, sessions: OpenSessions | null) {
    this.#everywhere = everywhere
    control.handle('busiest', async ({ tenant, limit }) => {
      const query = { tenant: tenant as TenantId | null, limit: Number(limit), ms: LOOK_MS }
      return (await sessions?.busiest(query)) ?? { clients: [], slow: [], tenants: [] }
    })
  }

  /** Takes a second. @param tenant null: all */
  async look(tenant: TenantId | null, limit: number): Promise<Top> {
    const question = { ask: 'busiest', tenant, limit }
    const { answers, silent } = await this.#everywhere.ask<Busy>(question, { deadlineMs: LOOK_MS + 2_000 })
    const all = (pick: (busy: Busy) => BusyClient[]) =>
      answers.flatMap(({ node, answer }) => pick(answer).map((client) => ({ node: node.name, ...client })))
    const tenants = new Map<string, BusyTenant>()
    for (const { answer } of answers) for (const each of answer.tenants) addTo(tenants, each)
    return {
      seconds: LOOK_MS / 1_000,
      clients: most(
        all(({ clients }) => clients),
        limit,
        byBytes,
      ),
      slow: most(
        all(({ slow }) => slow),
        limit,
        bySlowness,
      ),
      tenants: most([...tenants.values()], limit, byMessages),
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
