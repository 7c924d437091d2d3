import { BrokerError } from '../base/errors.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import { hasWildcard, isShared, isValidTopicFilter } from '../domain/topic.ts'
import type { CallOptions } from '../kv/client/client.ts'
import { TenantWalk } from '../kv/client/tenant-walk.ts'
import type { StepResponse } from '../kv/range/tenant-removal.ts'
import { bytesCodec, CHANNEL, type PeerClocks, type RequestChannel } from '../rpc/index.ts'
import type { UsageView } from '../tenant/usage/usage-view.ts'
import type {
  Retain,
  RetainLimits,
  RetainPage,
  RetainPageRequest,
  RetainReservation,
  RetainResult,
  RetainSetOptions,
  RetainStats,
} from './contract.ts'
import { RetainFull } from './errors.ts'
import type { RetainObserver } from './observer.ts'
import { PendingWrites } from './pending-writes.ts'
import { RetainQuota } from './quota.ts'
import type { RetainRanges } from './ranges.ts'
import { type OtherNodes, RemoteBarrier } from './remote-barrier.ts'
import { RetainReservations } from './reservations.ts'
import { checkLimits, type RetainCommand, type RetainResponse } from './store/codec.ts'
import type { RetainQuery } from './store/coprocessor.ts'
import { scanStart } from './store/matcher.ts'
import { lastValueTenant, messageSlot, tenantStart, topicKey } from './store/schema.ts'

/**
 * Maximum number of storage queries for one page of a retained message search. After that many, `match` returns an
 * empty page, which lets the caller cancel a long search.
 */
const SLICES_MAX = 64

/**
 * Maximum time that a read of retained messages waits for earlier writes to finish. A client that subscribes just after
 * such a message was routed has missed the live copy, and gets the retained one only if the read follows the write.
 * The limit is short so that a stuck write does not delay all new subscribers.
 */
const WRITES_MS_MAX = 1_000

/** The request is a tenant name, and the empty response is sent once that tenant's pending writes have finished. */
const STORED: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.retained,
  name: 'retained',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: bytesCodec,
  answer: bytesCodec,
}

/** The client of the `retain` service. It validates requests and sends them to their ranges. */
export class RetainStoreClient implements Retain {
  readonly #ranges: RetainRanges
  readonly #observer: RetainObserver
  readonly #quota: RetainQuota
  readonly #reservations = new RetainReservations(this)
  readonly #pendingWrites: PendingWrites
  readonly #remoteWrites: RemoteBarrier
  readonly #clocks: PeerClocks

  constructor(
    ranges: RetainRanges,
    observer: RetainObserver,
    clock: Pick<Clock, 'after' | 'monotonic'>,
    others: OtherNodes,
  ) {
    this.#pendingWrites = new PendingWrites(clock, WRITES_MS_MAX)
    const ended = (tenant: string) => this.#pendingWrites.ended(tenant as TenantId)
    this.#remoteWrites = new RemoteBarrier(clock, others, { channel: STORED, waitMsMax: WRITES_MS_MAX, ended })
    this.#clocks = others.peers.clocks
    this.#ranges = ranges
    this.#observer = observer
    this.#quota = new RetainQuota(ranges)
  }

  async set(tenant: TenantId, message: Message, options: RetainSetOptions): Promise<RetainResult> {
    const key = keyOf(tenant, message.topic)
    checkLimits(options)
    const ended = this.#pendingWrites.begin(tenant)
    // Of two retained messages on a topic, the one with the higher timestamp wins. A publish that follows this
    // acknowledgement must win, even on a node whose clock is behind. So delay the acknowledgement until all nodes'
    // clocks have passed this message's timestamp. The wait runs in parallel with the commit.
    const propagated = this.#clocks.propagate()
    let hasFailed = false
    let { received } = options
    if (propagated !== null && received !== undefined) {
      received = () => void propagated.then(() => hasFailed || options.received?.())
    }
    let result: RetainResult
    try {
      const { topicsMax, bytesMax, reservation = null, isAdmitted, counted } = options
      const write = this.#set(tenant, key, message, { topicsMax, bytesMax, received, reservation, isAdmitted, counted })
      reservation?.writes.push(write)
      result = await write
    } catch (error) {
      hasFailed = true
      throw error
    } finally {
      ended()
    }
    if (propagated !== null) await propagated
    return result
  }

  reserve(tenant: TenantId, messages: readonly Message[], limits: RetainLimits): RetainReservation {
    return this.#reservations.reserve(tenant, messages, limits)
  }

  async get(tenant: TenantId, topic: string): Promise<Message | null> {
    const key = keyOf(tenant, topic)
    const page = await this.#page(key, { type: 'get', key })
    return page.messages[0] ?? null
  }

  async match(tenant: TenantId, filter: string, request: RetainPageRequest): Promise<RetainPage> {
    const { after, messagesMax, bytesMax } = request
    if (!isValidTopicFilter(filter) || isShared(filter)) {
      throw new BrokerError(
        'INVALID_ARGUMENT',
        `Cannot match retained messages: "${filter}" is not a valid, non-shared topic filter`,
      )
    }
    checkTenant(tenant)
    const start = scanStart(tenant, filter)
    if (after !== null) checkPosition(tenant, after)
    else await Promise.all([this.#pendingWrites.ended(tenant), this.#remoteWrites.ended(tenant)])
    if (!hasWildcard(filter))
      return after === null ? this.#page(start, { type: 'get', key: start }, request) : LAST_PAGE
    let page: RetainPage = { messages: [], next: after ?? start }
    for (let slice = 0; slice < SLICES_MAX && page.next !== null && page.messages.length === 0; slice++) {
      const from: Uint8Array = page.next
      page = await this.#page(from, { type: 'match', tenant, filter, from, messagesMax, bytesMax }, request)
    }
    return page
  }

  async expire(tenant: TenantId, olderThanSeconds: number): Promise<number> {
    checkTenant(tenant)
    if (!Number.isSafeInteger(olderThanSeconds) || olderThanSeconds < 0) {
      throw new BrokerError(
        'INVALID_ARGUMENT',
        `Cannot clear retained messages: the age must be a non-negative integer of seconds, not ${olderThanSeconds}`,
      )
    }
    let cleared = 0
    for (let from: Uint8Array | null = tenantStart(tenant); from !== null;) {
      const response: RetainResponse = await this.#ranges.mutate(from, { type: 'purge', from, olderThanSeconds })
      if (response.type !== 'purge') throw unexpected()
      cleared += response.cleared
      from = response.next
    }
    return cleared
  }

  stats(led?: ReadonlySet<string>): RetainStats {
    return this.#observer.stats(led)
  }

  view(led?: ReadonlySet<string>): UsageView<RetainStats> {
    return this.#observer.view(led)
  }

  watchTenants(listener: (tenant: TenantId) => void): () => void {
    return this.#observer.watchTenants(listener)
  }

  tenants(led?: ReadonlySet<string>): ReadonlyMap<TenantId, RetainStats> {
    return this.#observer.tenants(led)
  }

  async usage(tenant: TenantId): Promise<RetainStats> {
    const sum = { topics: 0, bytes: 0 }
    for (const { topics, bytes } of (await this.#quota.usages(tenant)).values()) {
      sum.topics += topics
      sum.bytes += bytes
    }
    return sum
  }

  /** Drops the cached usage of a deleted tenant. */
  forget(tenant: TenantId): void {
    this.#quota.forget(tenant)
  }

  async #set(tenant: TenantId, key: Buffer, message: Message, options: RetainSetOptions): Promise<RetainResult> {
    const { payload, timestamp } = message
    // Encode now, because the payload may be a view into a buffer that is reused after this call.
    const slot = payload.length === 0 ? null : messageSlot(message)
    const decided = this.#reservations.decided(tenant)
    if (options.reservation) {
      const refusal = await options.reservation.refusal
      if (refusal !== null) throw refusal
    } else if (decided !== undefined) await decided
    // Storing a retained message must first wait for the tenant's quota to be looked up. Clearing one needs no quota
    // but waits too, so that it cannot overtake an earlier write to the same topic.
    const rest = this.#quota.limitsFor(tenant, key, options)
    const left = isPromise(rest) ? await rest : rest
    if (slot === null) return this.#change(tenant, key, { type: 'clear', key, timestamp }, options, left)
    const { topicsMax, bytesMax } = options.isAdmitted ? NO_LIMITS : left
    return this.#change(tenant, key, { type: 'set', key, slot, topicsMax, bytesMax }, options, left)
  }

  /** @param left the limits, minus what the tenant stores in other ranges */
  async #change(
    tenant: TenantId,
    key: Uint8Array,
    command: RetainCommand,
    options: RetainSetOptions,
    left: RetainLimits,
  ): Promise<RetainResult> {
    const response = await this.#ranges.mutate(key, command, { received: options.received })
    if (response.type !== 'set') throw unexpected()
    this.#quota.note(tenant, key, response.usage)
    const { result, usage } = response
    options.counted?.({
      topics: usage.topics + options.topicsMax - left.topicsMax,
      bytes: usage.bytes + options.bytesMax - left.bytesMax,
    })
    if (result === 'quota-topics') throw new RetainFull(tenant, 'topics', options.topicsMax)
    if (result === 'quota-bytes') throw new RetainFull(tenant, 'bytes', options.bytesMax)
    return result
  }

  async #page(key: Uint8Array, query: RetainQuery, options?: CallOptions): Promise<RetainPage> {
    const answer = await this.#ranges.query(key, query, options)
    if (answer.type !== 'page') throw unexpected()
    return { messages: answer.messages, next: answer.next }
  }
}

const NO_LIMITS: RetainLimits = { topicsMax: Infinity, bytesMax: Infinity }
const LAST_PAGE: RetainPage = { messages: [], next: null }

function keyOf(tenant: TenantId, topic: string): Buffer {
  checkTenant(tenant)
  if (topic.length > 0 && !topic.includes('\0')) return topicKey(tenant, topic)
  throw new BrokerError('INVALID_ARGUMENT', `Cannot retain "${topic}": the topic is empty or contains U+0000`)
}

function checkTenant(tenant: TenantId): void {
  if (tenant.length > 0 && !tenant.includes('\0')) return
  throw new BrokerError('INVALID_ARGUMENT', `Invalid tenant "${tenant}": it is empty or contains U+0000`)
}

function checkPosition(tenant: TenantId, after: Uint8Array): void {
  const start = tenantStart(tenant)
  if (after.length >= start.length && start.equals(after.subarray(0, start.length))) return
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Cannot list the retained messages of tenant "${tenant}": the page token belongs to another tenant`,
  )
}

function unexpected(): BrokerError {
  return new BrokerError(
    'STORAGE_FAILED',
    'A request for retained messages got a response of the wrong type from storage',
  )
}

/** Removes a tenant's retained messages and presence states, and then the last values of its rules. */
export function tenantRemoval(ranges: RetainRanges): TenantWalk {
  const step = async (owner: TenantId, position: Uint8Array | null): Promise<Uint8Array | null> => {
    const from = position ?? tenantStart(owner)
    return ((await ranges.mutate(from, { type: 'remove-tenant', from })) as StepResponse).next
  }
  return new TenantWalk(step, (tenant, position) => step(lastValueTenant(tenant), position))
}
