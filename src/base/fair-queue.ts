import { Fifo } from './fifo.ts'

/** Who waits, tenant after tenant. */
export class ByTenant<Item extends { readonly tenant: string }> {
  count = 0
  /** The first one is next. */
  readonly #queues = new Map<string, Fifo<Item>>()

  push(item: Item): void {
    this.count++
    const known = this.#queues.get(item.tenant)
    if (known !== undefined) return known.push(item)
    const queue = new Fifo<Item>()
    queue.push(item)
    this.#queues.set(item.tenant, queue)
  }

  /** There must be one. */
  take(): Item {
    const [tenant, queue] = this.#queues.entries().next().value!
    const next = queue.shift()!
    this.count--
    // Its next one waits until all other tenants had their turn.
    this.#queues.delete(tenant)
    if (queue.length > 0) this.#queues.set(tenant, queue)
    return next
  }
}
