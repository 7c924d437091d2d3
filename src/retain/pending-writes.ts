import { Fifo } from '../base/collections/fifo.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'

/**
 * One tenant's unfinished retained message writes, and the readers that wait for them. `next` is the sequence number
 * for the next write.
 */
interface Calls {
  next: number
  /** Sequence numbers of the unfinished retained message writes, in ascending order. */
  readonly open: Set<number>
  /**
   * The reads of retained messages that are waiting for earlier writes, oldest first. `notify` is called once every
   * write with a sequence number below `before` has finished.
   */
  readonly waiting: Fifo<{ before: number; notify: () => void }>
}

/**
 * Tracks the writes of retained messages that are in flight on this node, to the retained store or to sessions. A new
 * subscription can then wait for those that started before it.
 */
export class PendingWrites {
  readonly #clock: Pick<Clock, 'after'>
  readonly #waitMsMax: number
  readonly #tenants = new Map<TenantId, Calls>()

  constructor(clock: Pick<Clock, 'after'>, waitMsMax: number) {
    this.#waitMsMax = waitMsMax
    this.#clock = clock
  }

  /**
   * Records that a write of a retained message has started, so that later reads wait for it. Call the returned function
   * exactly once, when the write has finished.
   */
  begin(tenant: TenantId): () => void {
    let calls = this.#tenants.get(tenant)
    if (calls === undefined) {
      calls = { next: 0, open: new Set(), waiting: new Fifo() }
      this.#tenants.set(tenant, calls)
    }
    const number = calls.next++
    calls.open.add(number)
    return () => this.#end(tenant, calls, number)
  }

  /**
   * Resolves when the tenant's retained message writes that are now in flight have finished, or after `waitMsMax`.
   * Returns null if none is in flight.
   */
  ended(tenant: TenantId): Promise<void> | null {
    const calls = this.#tenants.get(tenant)
    if (calls === undefined) return null
    return new Promise((resolve) => {
      const stop = this.#clock.after(this.#waitMsMax, resolve)
      const notify = () => {
        stop()
        resolve()
      }
      calls.waiting.push({ before: calls.next, notify })
    })
  }

  #end(tenant: TenantId, calls: Calls, number: number): void {
    calls.open.delete(number)
    const first: number = calls.open.values().next().value ?? calls.next
    for (let next = calls.waiting.peek(); next !== undefined && next.before <= first; next = calls.waiting.peek()) {
      calls.waiting.shift()
      next.notify()
    }
    if (calls.open.size === 0) this.#tenants.delete(tenant)
  }
}
