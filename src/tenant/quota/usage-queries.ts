import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { QuotaExchange } from './report-sender.ts'
import type { QueryResponse } from './usage-messages.ts'

/** Maximum wait for the responses. After it, the caller decides by the reports that it has. */
const QUERY_MS = 1_000
/** Maximum pending queries. Further ones end immediately. */
const PENDING_MAX = 10_000

interface Query {
  readonly awaited: Set<string>
  readonly finish: (user: string | null) => void
}

/** This node's pending requests for the other nodes' current usage. */
export class UsageQueries {
  readonly #exchange: QuotaExchange
  readonly #clock: Clock
  readonly #pending = new Map<string, Query>()
  #count = 0

  constructor(exchange: QuotaExchange, clock: Clock) {
    this.#exchange = exchange
    this.#clock = clock
  }

  /** Calls `done` with the user of `clientId` as soon as one of `nodes` names it, and otherwise with null. */
  send(nodes: readonly string[], tenant: TenantId, clientId: string | null, done: (user: string | null) => void): void {
    if (nodes.length === 0 || this.#pending.size >= PENDING_MAX) return done(null)
    const query = `${this.#exchange.incarnation}.${++this.#count}`
    const finish = (user: string | null): void => {
      cancel()
      this.#pending.delete(query)
      done(user)
    }
    const cancel = this.#clock.after(QUERY_MS, () => finish(null))
    this.#pending.set(query, { awaited: new Set(nodes), finish })
    for (const node of nodes) this.#exchange.send(node, { query, tenant, clientId })
  }

  receive(node: string, { response, user }: QueryResponse): void {
    const query = this.#pending.get(response)
    if (query?.awaited.delete(node) && (user !== null || query.awaited.size === 0)) query.finish(user)
  }
}
