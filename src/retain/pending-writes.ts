import type { Clock } from '../base/clock.ts'
import { Fifo } from '../base/fifo.ts'
import type { TenantId } from '../base/ids.ts'

/**
 * Longer than a call takes where all is well. One that hangs must not hold up everybody: what a client is sent of old messages
 * after seconds may be older than what it has had meanwhile.
 */
export const WAIT_MS = 1_000

/** Calls of one tenant, by their numbers. */
interface Calls {
  next: number
  /** In their order. */
  readonly open: Set<number>
  /** Told when all calls before that number have ended; their numbers rise. */
  readonly waiting: Fifo<{ before: number; tell: () => void }>
}

/** The calls that this node has begun and not ended: whoever must come behind them can wait for that. */
export class UnderWay {
  readonly #clock: Pick<Clock, 'after'>
  readonly #tenants = new Map<TenantId, Calls>()

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /** What it gives is called once, at the end. */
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

  /** Null where there are none. Calls that begin later are not waited for, nor those that take more than a second. */
  ended(tenant: TenantId): Promise<void> | null {
    const calls = this.#tenants.get(tenant)
    if (calls === undefined) return null
    return new Promise((resolve) => {
      const stop = this.#clock.after(WAIT_MS, resolve)
      const tell = () => {
        stop()
        resolve()
      }
      calls.waiting.push({ before: calls.next, tell })
    })
  }

  #end(tenant: TenantId, calls: Calls, number: number): void {
    calls.open.delete(number)
    const first: number = calls.open.values().next().value ?? calls.next
    for (let next = calls.waiting.peek(); next !== undefined && next.before <= first; next = calls.waiting.peek()) {
      calls.waiting.shift()
      next.tell()
    }
    if (calls.open.size === 0) this.#tenants.delete(tenant)
  }
}
