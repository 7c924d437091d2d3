import type { ClientInfo } from '../connection/client-info.ts'
import { type SubscriptionMemory, subscriptionBytes } from '../memory/subscription-memory.ts'

/**
 * The subscriptions of one connection, by topic filter. It charges them to the process's memory, and tracks the size of
 * their filters for the session's quota.
 */
export class FilterMap<Value> extends Map<string, Value> {
  #bytes = 0
  /** Null once the connection has closed. */
  #memory: SubscriptionMemory | null
  readonly #client: Pick<ClientInfo, 'tenant' | 'persistent'>

  constructor(memory: SubscriptionMemory, client: Pick<ClientInfo, 'tenant' | 'persistent'>) {
    super()
    this.#memory = memory
    this.#client = client
  }

  get bytes(): number {
    return this.#bytes
  }

  override set(filter: string, value: Value): this {
    if (!this.has(filter)) this.#count(filter, 1)
    return super.set(filter, value)
  }

  override delete(filter: string): boolean {
    const known = super.delete(filter)
    if (known) this.#count(filter, -1)
    return known
  }

  /** Releases the charge. Requests that are still in progress may go on using the map. */
  release(): void {
    const { tenant, persistent } = this.#client
    for (const filter of this.keys()) this.#memory?.charge(tenant, -subscriptionBytes(filter, persistent))
    this.#memory = null
  }

  override clear(): void {
    for (const filter of this.keys()) this.delete(filter)
  }

  #count(filter: string, change: 1 | -1): void {
    const { tenant, persistent } = this.#client
    this.#bytes += change * Buffer.byteLength(filter)
    this.#memory?.charge(tenant, change * subscriptionBytes(filter, persistent))
  }
}
