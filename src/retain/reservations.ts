import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import type { Retain, RetainLimits, RetainReservation, RetainStats } from './contract.ts'
import { RetainReservationRefused } from './errors.ts'
import { retainedBytes } from './store/schema.ts'

/** The bytes that each topic of a reservation will take. 0 is a deletion. */
type Sizes = ReadonlyMap<string, number>

/** One tenant's reservations whose writes have not ended. */
interface Pending extends RetainStats {
  /** The refusal of the latest reservation, or null. It resolves after all earlier ones. */
  decided: Promise<Error | null>
  ended: Promise<unknown>
}

/**
 * Decides whether several retained messages fit a tenant's quota together, before any is written. Messages of other
 * processes can take the capacity meanwhile. The ranges then still enforce the quota for each message.
 */
export class RetainReservations {
  readonly #store: Pick<Retain, 'usage' | 'get'>
  readonly #tenants = new Map<TenantId, Pending>()

  constructor(store: Pick<Retain, 'usage' | 'get'>) {
    this.#store = store
  }

  /** Resolves when the tenant's reservations are decided. A write waits for that, so that it overtakes none of theirs. */
  decided(tenant: TenantId): Promise<unknown> | undefined {
    return this.#tenants.get(tenant)?.decided
  }

  reserve(tenant: TenantId, messages: readonly Message[], limits: RetainLimits): RetainReservation {
    const sizes: Sizes = new Map(messages.map((message) => [message.topic, retainedBytes(tenant, message)]))
    const { topics, bytes } = totalOf(sizes.values())
    const pending = this.#tenants.get(tenant) ?? {
      topics: 0,
      bytes: 0,
      decided: Promise.resolve(null),
      ended: Promise.resolve(),
    }
    const earlier = { ...pending }
    const refusal = this.#decide(tenant, sizes, limits, earlier)
      .catch((error: Error) => error)
      .then((result) => earlier.decided.then(() => result))
    const writes: Promise<unknown>[] = []
    const ended: Promise<void> = Promise.all([refusal.then(() => Promise.allSettled(writes)), earlier.ended]).then(
      () => {
        pending.topics -= topics
        pending.bytes -= bytes
        if (pending.ended === ended) this.#tenants.delete(tenant)
      },
    )
    Object.assign(pending, { topics: pending.topics + topics, bytes: pending.bytes + bytes, decided: refusal, ended })
    this.#tenants.set(tenant, pending)
    return { refusal, writes }
  }

  async #decide(tenant: TenantId, sizes: Sizes, limits: RetainLimits, earlier: Pending): Promise<Error | null> {
    const refusal = await this.#check(tenant, sizes, limits, earlier)
    if (refusal === null || earlier.topics === 0) return refusal
    // The earlier writes were all counted as new topics, but they may replace messages or be refused.
    await earlier.ended
    return await this.#check(tenant, sizes, limits, { topics: 0, bytes: 0 })
  }

  async #check(tenant: TenantId, sizes: Sizes, limits: RetainLimits, reserved: RetainStats): Promise<Error | null> {
    const used = await this.#store.usage(tenant)
    const refusalOf = ({ topics, bytes }: RetainStats): Error | null => {
      if (topics > 0 && used.topics + reserved.topics + topics > limits.topicsMax)
        return new RetainReservationRefused(tenant, 'topics', limits.topicsMax, topics)
      if (bytes > 0 && used.bytes + reserved.bytes + bytes > limits.bytesMax)
        return new RetainReservationRefused(tenant, 'bytes', limits.bytesMax, bytes)
      return null
    }
    const total = totalOf(sizes.values())
    if (refusalOf(total) === null) return null
    // Only a tenant that is close to its quota pays for reading the messages that would be replaced.
    const storedSize = async (topic: string): Promise<number> =>
      retainedBytes(tenant, await this.#store.get(tenant, topic))
    const replaced = totalOf(await Promise.all(Array.from(sizes.keys(), storedSize)))
    return refusalOf({ topics: total.topics - replaced.topics, bytes: total.bytes - replaced.bytes })
  }
}

function totalOf(sizes: Iterable<number>): RetainStats {
  const total = { topics: 0, bytes: 0 }
  for (const size of sizes) {
    if (size > 0) total.topics++
    total.bytes += size
  }
  return total
}
