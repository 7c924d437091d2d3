/**
 * Delivers the broadcasts to this process's clean sessions, a slice of subscribers at a time.
 *
 * Each broadcast has a number, and each subscriber remembers the last number that it has seen. A subscriber *catches up*
 * when a walk reaches it, and also before it gets any other message or changes a subscription. It therefore receives the
 * same messages in the same order as if every broadcast had been delivered immediately.
 */

import type { Scheduler } from '../../../base/scheduling/scheduler.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { messageBytes, unpoolMessage } from '../../../domain/message.ts'
import type { EventBus } from '../../../events/index.ts'
import { deliverTo, type LocalSubscriptions, targetOf } from '../clean/local-targets.ts'
import type { Subscriber } from '../clean/subscriber.ts'
import { Publication } from '../publication.ts'

/**
 * Maximum size of a tenant's unfinished broadcasts. It stands for the subscribers' buffers, which would have overflowed
 * by then. Publishers on this node are slowed long before.
 */
const PENDING_BYTES_MAX = 32 * 1024 * 1024
/** The estimated memory of a pending broadcast, without its message. */
const BROADCAST_BYTES = 800
/** A step checks its time after this many subscribers. */
const SUBSCRIBERS_PER_CLOCK_READ = 16

export interface CleanBroadcastParts {
  scheduler: Pick<Scheduler, 'add' | 'exhausted' | 'isCrowded'>
  events: Pick<EventBus, 'drop'>
  sizes: { cleanSessionsMax: number; slice: number }
}

/** One pass over the subscribers of some filters. Messages that arrive before it starts share it. */
interface Walk {
  readonly filters: readonly string[]
  readonly finished: (() => void)[]
  bytes: number
  next: Walk | null
}

interface Pending {
  readonly number: number
  readonly publication: Publication
  readonly walk: Walk
}

interface TenantBroadcasts {
  /** In the order of their numbers. */
  pending: Pending[]
  bytes: number
  /** The walks in progress, by their filters. */
  readonly walks: Map<string, Walk>
}

export class CleanBroadcasts {
  /** A filter with more subscribers makes its messages broadcasts. */
  readonly listedMax: number
  readonly #table: LocalSubscriptions
  readonly #parts: CleanBroadcastParts
  readonly #tenants = new Map<TenantId, TenantBroadcasts>()
  #lastNumber = 0

  constructor(table: LocalSubscriptions, parts: CleanBroadcastParts) {
    this.#table = table
    this.#parts = parts
    this.listedMax = parts.sizes.cleanSessionsMax
  }

  /** Whether the tenant's subscribers must {@link catchUp} before they get another message. Hot path. */
  isPending(tenant: TenantId): boolean {
    return this.#tenants.size > 0 && this.#tenants.has(tenant)
  }

  /**
   * Copies a message, and delivers it to the current subscribers of `filters`.
   * @param count their number, for the report of a drop
   * @param finished called when all have the message, or it is dropped
   */
  add(tenant: TenantId, filters: readonly string[], source: Publication, count: number, finished?: () => void): void {
    const message = unpoolMessage(source.message())
    const bytes = BROADCAST_BYTES + messageBytes(message)
    const own = this.#tenants.get(tenant) ?? { pending: [], bytes: 0, walks: new Map<string, Walk>() }
    if (own.bytes > PENDING_BYTES_MAX) {
      this.drop('slow-consumer', tenant, source, count)
      return finished?.()
    }
    this.#tenants.set(tenant, own)
    const key = filters.join('\0')
    const running = own.walks.get(key)
    const walk = running?.next ?? { filters, finished: [], bytes: 0, next: null }
    if (running === undefined) this.#start(tenant, own, key, walk)
    else running.next = walk
    if (finished !== undefined) walk.finished.push(finished)
    walk.bytes += bytes
    own.bytes += bytes
    const publication = new Publication()
    publication.fromMessage(message, source.expirySeconds)
    publication.identity = source.identity
    own.pending.push({ number: ++this.#lastNumber, publication, walk })
  }

  /** Reports that `count` subscribers miss a broadcast. */
  drop(
    reason: 'slow-consumer' | 'quota',
    tenant: TenantId,
    { publisher, topic, qos }: Publication,
    count: number,
  ): void {
    this.#parts.events.drop(reason, tenant, publisher, topic, qos, count)
  }

  /** Delivers the pending broadcasts that the subscriber has not seen. */
  catchUp(tenant: TenantId, subscriber: Subscriber): void {
    const pending = this.#tenants.size === 0 ? undefined : this.#tenants.get(tenant)?.pending
    if (pending === undefined) return
    let at = pending.length
    while (at > 0 && pending[at - 1]!.number > subscriber.lastBroadcast) at--
    for (; at < pending.length; at++) {
      const { number, publication, walk } = pending[at]!
      // A delivery can publish an event to the same subscriber, which then catches up first.
      if (number <= subscriber.lastBroadcast) continue
      subscriber.lastBroadcast = number
      const target = targetOf(this.#table, tenant, walk.filters, subscriber)
      if (target === null) continue
      if (subscriber.mayReceive?.(publication.topic) !== false) deliverTo(publication, target)
      else subscriber.reportWithheld?.(publication.topic, publication.qos)
    }
  }

  #start(tenant: TenantId, own: TenantBroadcasts, key: string, walk: Walk): void {
    const { scheduler, sizes } = this.#parts
    own.walks.set(key, walk)
    const subscribers = this.#subscribersOf(tenant, walk.filters)
    const resume = () => {
      for (let visited = 1; visited <= sizes.slice; visited++) {
        const { done, value: subscriber } = subscribers.next()
        if (done) return this.#finish(tenant, own, key, walk)
        this.catchUp(tenant, subscriber)
        // The write takes most of the time, so it must count against the turn's budget. It also frees the buffer.
        subscriber.output.flush()
        if (visited % SUBSCRIBERS_PER_CLOCK_READ === 0 && scheduler.exhausted()) break
      }
      scheduler.add('live', scheduler.isCrowded(tenant) ? { tenant, resume } : step)
    }
    // The walks take turns with the tenant's connections, unless those are a crowd.
    const step = { tenant: `\0broadcasts ${tenant}`, resume }
    scheduler.add('live', step)
  }

  /** A subscriber that joins meanwhile is appended, so the number at the start bounds the walk. */
  *#subscribersOf(tenant: TenantId, filters: readonly string[]): Generator<Subscriber, void> {
    for (const filter of filters) {
      const subscribers = this.#table.subscribers(tenant, filter)
      let left = subscribers?.size ?? 0
      for (const subscriber of subscribers?.keys() ?? []) {
        if (left-- === 0) break
        yield subscriber
      }
    }
  }

  #finish(tenant: TenantId, own: TenantBroadcasts, key: string, walk: Walk): void {
    own.pending = own.pending.filter((each) => each.walk !== walk)
    own.bytes -= walk.bytes
    if (walk.next !== null) this.#start(tenant, own, key, walk.next)
    else own.walks.delete(key)
    if (own.walks.size === 0) this.#tenants.delete(tenant)
    for (const finished of walk.finished) finished()
  }
}
