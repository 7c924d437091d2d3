import { Fifo } from './fifo.ts'

/** A queue that serves tenants round-robin, and the items of each tenant in FIFO order. */
export class TenantFairQueue<Item extends { readonly tenant: string }> {
  count = 0
  /** One queue per tenant. The first entry of the map is served next. */
  readonly #queues = new Map<string, Fifo<Item>>()

  push(item: Item): void {
    this.count++
    const known = this.#queues.get(item.tenant)
    if (known !== undefined) return known.push(item)
    const queue = new Fifo<Item>()
    queue.push(item)
    this.#queues.set(item.tenant, queue)
  }

  countOf(tenant: string): number {
    return this.#queues.get(tenant)?.length ?? 0
  }

  /** Removes and returns the next item. The queue must not be empty. */
  take(): Item {
    const [tenant, queue] = this.#queues.entries().next().value!
    const next = queue.shift()!
    this.count--
    // Move the tenant that was just served to the end of the round-robin order, so that every other tenant gets a turn
    // before it does again.
    this.#queues.delete(tenant)
    if (queue.length > 0) this.#queues.set(tenant, queue)
    return next
  }

  /** Removes and returns the next item of one tenant, if it has any. Its place in the order stays the same. */
  takeOf(tenant: string): Item | undefined {
    const queue = this.#queues.get(tenant)
    if (queue === undefined) return undefined
    this.count--
    if (queue.length === 1) this.#queues.delete(tenant)
    return queue.shift()
  }
}
