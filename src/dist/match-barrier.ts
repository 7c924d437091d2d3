import { BrokerError } from '../base/errors.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { coalesce } from '../base/scheduling/coalesce.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import { HOLD_MS } from '../kv/client/client.ts'
import { FIRST_KEY, overlaps, subtract } from '../kv/engine/bytes.ts'
import type { LeasedSpan, MatchLeases } from '../kv/lease-driver/match-leases.ts'
import { LAST_KEY, tenantEnd, tenantStart } from './store/schema.ts'

/**
 * The leases by which Raft leaders guarantee that this node's replicas of the subscriptions are up to date. Publishes
 * may be matched against a replica only while its lease is valid.
 */
export type RouteLeases = Pick<MatchLeases, 'watch' | 'now' | 'spans' | 'onChange' | 'want'>

export interface MatchBarrierOptions {
  leases: RouteLeases
  /** Whether all subscriptions stored in the range have been loaded into the in-memory routing table. */
  isLoaded(range: string): boolean
  /** Whether this node is cut off from the range that contains `key`. */
  isCutOff(key: Uint8Array): boolean
  clock: Clock
  scheduler: Scheduler
}

/**
 * Maximum time in ms that a publish waits for a match lease if another node may serve its client better, because this
 * one is starting or cut off. Otherwise the publish waits for {@link HOLD_MS}.
 */
export const WAIT_MS = 4_500
/**
 * How often, in ms, delayed publishes check whether this node's copy of the subscriptions is up to date yet. They must
 * poll because no event reports that the subscriptions have finished loading.
 */
const POLL_MS = 50
/** A client's reads pause while its publish waits, so there must be space for one from every connection. */
const WAITING_MAX = 262_144
const WAITING_BYTES_MAX = 64 * 1024 * 1024
/**
 * Maximum number of tenants for which this node caches how long its copy of their subscriptions is guaranteed to be
 * current.
 */
const TENANTS_MAX = 10_000

interface Waiting {
  tenant: TenantId
  bytes: number
  sinceMs: number
  waitMsMax: number
  done: (error: Error | null) => void
}

/**
 * Delays QoS 1 and 2 publishes until this node is sure to know all of the tenant's subscriptions. That takes three
 * things:
 * - Each Raft group that stores the subscriptions has granted a lease, which guarantees that the local replica is
 * current.
 * - The subscriptions are loaded into memory.
 * - No {@link suspend} call is active.
 *
 * Hot path: {@link hasMatchLease} runs once per socket read with QoS 1 or 2 publishes, and costs a few clock reads.
 */
export class MatchBarrier {
  /** Total number of publishes that had to wait for the route table to be confirmed up to date. */
  waited = 0
  /**
   * Total number of publishes that were rejected because this node could not confirm that its copy of the subscriptions
   * is up to date.
   */
  refused = 0
  readonly #options: MatchBarrierOptions
  /** Until this monotonic time in ms, leases guarantee that this node's copy of all subscriptions is up to date. */
  #untilMs = Number.NEGATIVE_INFINITY
  /**
   * For each tenant, the time until which leases guarantee that this node's copy of the tenant's subscriptions is
   * current. Used only while some range's lease is missing, so that tenants stored in other ranges can still publish.
   */
  readonly #tenants = new Map<TenantId, number>()
  #waiting: Waiting[] = []
  readonly #waitingOf = new Map<TenantId, number>()
  #waitingBytes = 0
  /**
   * Number of {@link suspend} calls that have not been resumed yet. QoS 1 and 2 publishes wait while it is above zero.
   */
  #suspensions = 0
  /**
   * True from this node's start until its copy of all subscriptions is first confirmed to be up to date. It also
   * becomes false when a publish times out waiting for that confirmation.
   */
  #starting = true
  readonly #schedule: () => void
  readonly #poll: BackgroundTask

  constructor(options: MatchBarrierOptions) {
    this.#options = options
    const addStep = (resume: () => void): void => options.scheduler.add('live', { tenant: '\0match leases', resume })
    this.#schedule = coalesce(addStep, () => this.#releaseWaiting())
    this.#poll = new BackgroundTask(options.clock, () => void this.#schedule())
    options.leases.onChange(() => {
      this.#starting &&= untilOf(this.#held(options.leases.now()), FIRST_KEY, LAST_KEY) === null
      this.#clearCachedExpiry()
      if (this.#waiting.length > 0) this.#schedule()
    })
  }

  get waiting(): number {
    return this.#waiting.length
  }

  /**
   * Whether a publish of this tenant may be routed now. This node's copy of the subscriptions must be known to be
   * current. No earlier publish of the tenant may be waiting, because it would be overtaken.
   */
  hasMatchLease(tenant: TenantId): boolean {
    const nowMs = this.#options.leases.now()
    return nowMs < this.#untilMs || (!this.#waitingOf.has(tenant) && this.#holds(tenant, nowMs))
  }

  isAwaitingLease(tenant: TenantId): boolean {
    return this.#waitingOf.has(tenant)
  }

  isStarting(tenant: TenantId): boolean {
    this.#starting &&= !this.hasMatchLease(tenant)
    return this.#starting
  }

  /** True if this node's copy of the routes is current for all tenants. */
  holdsAll(): boolean {
    const { leases } = this.#options
    leases.want()
    return untilOf(this.#held(leases.now()), FIRST_KEY, LAST_KEY) !== null
  }

  /**
   * Pauses the routing of QoS 1 and 2 publishes, for example while this node registers its subscriptions again. Returns
   * a function that resumes it.
   */
  suspend(): () => void {
    this.#suspensions++
    this.#clearCachedExpiry()
    return () => {
      this.#suspensions--
      if (this.#waiting.length > 0) this.#schedule()
    }
  }

  awaitMatchLease(tenant: TenantId, bytes: number, done: (error: Error | null) => void): void {
    this.waited++
    if (this.#waiting.length >= WAITING_MAX || this.#waitingBytes + bytes > WAITING_BYTES_MAX) {
      this.refused++
      return done(refusal(tenant, 'too many publishes are waiting for that lease'))
    }
    this.#waitingBytes += bytes
    const waitMsMax = this.#starting ? WAIT_MS : HOLD_MS
    this.#waiting.push({ tenant, bytes, sinceMs: this.#options.leases.now(), waitMsMax, done })
    this.#waitingOf.set(tenant, (this.#waitingOf.get(tenant) ?? 0) + 1)
    this.#clearCachedExpiry()
    // Later publishes are covered by the poll and by lease changes, and each check visits all that wait.
    if (this.#poll.state !== 'scheduled') this.#schedule()
  }

  #holds(tenant: TenantId, nowMs: number): boolean {
    if (this.#suspensions > 0) return false
    if (nowMs < (this.#tenants.get(tenant) ?? Number.NEGATIVE_INFINITY) || this.#checkLeases(tenant, nowMs)) return true
    // Request the missing lease that confirms that this node's copy of the subscriptions is current. Check again
    // immediately, because a Raft group with a single voter grants it synchronously.
    this.#options.leases.want()
    return this.#checkLeases(tenant, nowMs)
  }

  #held(nowMs: number): LeasedSpan[] {
    const { leases, isLoaded } = this.#options
    return leases.spans().filter(({ untilMs, range }) => untilMs > nowMs && isLoaded(range))
  }

  #checkLeases(tenant: TenantId, nowMs: number): boolean {
    const held = this.#held(nowMs)
    const all = untilOf(held, FIRST_KEY, LAST_KEY)
    if (all !== null && this.#waitingOf.size === 0) {
      this.#untilMs = all
      return true
    }
    const untilMs = all ?? untilOf(held, tenantStart(tenant), tenantEnd(tenant))
    if (untilMs === null) return false
    if (this.#tenants.size >= TENANTS_MAX) this.#tenants.clear()
    this.#tenants.set(tenant, untilMs)
    return true
  }

  #clearCachedExpiry(): void {
    this.#untilMs = Number.NEGATIVE_INFINITY
    this.#tenants.clear()
  }

  /**
   * Goes through the publishes that wait for this node's copy of the subscriptions to be current. Releases, in order,
   * those that can now be routed, and rejects those that have timed out.
   */
  #releaseWaiting(): void {
    const { leases, isCutOff, scheduler } = this.#options
    const all = this.#waiting
    const count = all.length
    const kept: Waiting[] = []
    /** The tenants that were found to have no lease, and whether this node is cut off from their range. */
    const unleased = new Map<TenantId, boolean>()
    let nowMs = leases.now()
    let at = 0
    // A step ends at least one wait, so that it makes progress however many publishes it has to pass.
    for (; at < count && (at === kept.length || !scheduler.exhausted()); at++) {
      const waiting = all[at]!
      const { tenant } = waiting
      if (!unleased.has(tenant)) {
        // A lease can expire during this loop, so read the clock again for each publish that may be routed.
        nowMs = leases.now()
        if (this.#holds(tenant, nowMs)) {
          this.#end(waiting, null)
          continue
        }
        unleased.set(tenant, isCutOff(tenantStart(tenant)))
      }
      const waitMsMax = unleased.get(tenant) ? WAIT_MS : waiting.waitMsMax
      if (nowMs - waiting.sinceMs < waitMsMax) kept.push(waiting)
      else this.#end(waiting, refusal(tenant, `no lease was granted within ${waitMsMax} ms`))
    }
    // The callbacks may have appended publishes, which stay behind the older ones.
    this.#waiting = kept.concat(all.slice(at))
    if (at < all.length) return this.#schedule()
    if (this.#waiting.length > 0) this.#poll.wake(POLL_MS)
  }

  #end({ tenant, bytes, done }: Waiting, error: Error | null): void {
    this.#waitingBytes -= bytes
    const others = this.#waitingOf.get(tenant)! - 1
    if (others === 0) this.#waitingOf.delete(tenant)
    else this.#waitingOf.set(tenant, others)
    if (error !== null) this.refused++
    this.#starting = false
    done(error)
  }
}

/**
 * Returns the earliest expiry time of the leases in `held` that cover the keys from `start` to `end`. Until then, this
 * node's copy of those subscriptions is current. Returns null if some of the keys have no lease.
 */
function untilOf(held: readonly LeasedSpan[], start: Uint8Array, end: Uint8Array): number | null {
  const spans = held.filter((span) => overlaps(span, { start, end }))
  if (subtract({ start, end }, spans).length > 0) return null
  return Math.min(...spans.map(({ untilMs }) => untilMs))
}

function refusal(tenant: TenantId, reason: string): BrokerError {
  const message = `Cannot route a publish of tenant "${tenant}": this node has no lease to confirm that its copy of the subscriptions is current, and ${reason}`
  return new BrokerError('NO_QUORUM', `${message}; try again, or publish to another node`)
}
