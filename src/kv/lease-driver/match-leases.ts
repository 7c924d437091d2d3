import type { Logger } from '../../base/logging.ts'
import { Histogram, type MetricSink, type MetricSource } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import { type LeaseOptions, MATCH_LEASE, type MatchMessage } from '../lease/index.ts'
import type { WatchReplicas } from '../store/replica-observer.ts'
import { LeasedReplica, type LeasedReplicaContext } from './leased-replica.ts'

export interface MatchLeasesOptions {
  /** The id of this store. */
  name: string
  clock: Clock
  random: Random
  log: Logger
  /** Sends a message to the range's replica on another store. Delivery is not guaranteed. */
  send(to: string, range: string, message: MatchMessage): void
  lease?: LeaseOptions
}

/**
 * A key interval of the subscription table whose local copy is guaranteed to be current until the monotonic time
 * `untilMs`. Until then, this node may route QoS 1 and 2 publishes with it.
 */
export interface LeasedSpan {
  range: string
  /** The span's inclusive start key; undefined if the span starts at the beginning of the key space. */
  start: Uint8Array | undefined
  /** The key at which the span ends (exclusive). Undefined if the span extends to the end of the key space. */
  end: Uint8Array | undefined
  untilMs: number
}

/**
 * A node may route publishes only while time-limited leases confirm that its copy of the subscriptions is current. If
 * the machine sleeps for longer than this many ms, the leases are treated as expired.
 */
const SUSPEND_MS_MAX = 20
/**
 * Minimum interval in ms between runs of the timer that renews leases. Renewals that fall due at nearly the same time
 * are thus sent in one network frame.
 */
const TICK_MS_MIN = 20
/**
 * Minimum interval in ms between on-demand lease requests. A node makes such a request when it must route a publish but
 * lacks a lease on its copy of the subscriptions.
 */
const WANT_MS = 20
const WARN_MS = 10_000

/**
 * Histogram buckets, in seconds, for how long a subscription change waits for other nodes to apply it. The wait is
 * normally one round trip. At worst, it lasts until an unresponsive node's lease on its copy of the subscriptions
 * expires.
 */
const HELD_SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 1.6]

/**
 * Ensures that publishes are routed only with up-to-date subscriptions. Each local replica of the subscription table
 * needs a lease, which guarantees for a limited time that the replica is current.
 * This class decides whether this node may route publishes, and when a range's leader may acknowledge a subscription
 * change.
 * A range that has always had a single replica grants itself leases, without messages or timers.
 */
export class MatchLeases implements MetricSource {
  readonly #options: MatchLeasesOptions
  readonly #context: LeasedReplicaContext
  readonly #replicas = new Map<string, LeasedReplica>()
  readonly #listeners: (() => void)[] = []
  readonly #held = new Histogram(HELD_SECONDS)
  /** The total time in ms that the machine had spent suspended, as of the last clock reading. */
  #suspendedMs: number
  #incarnation: number
  readonly #ticks: BackgroundTask
  #wantedMs = Number.NEGATIVE_INFINITY
  #warnedMs = Number.NEGATIVE_INFINITY
  #sleeps = 0
  #renews = true

  constructor(options: MatchLeasesOptions) {
    const { clock, random, name, lease = MATCH_LEASE, send } = options
    this.#options = options
    this.#ticks = new BackgroundTask(clock, () => void this.#tick())
    this.#suspendedMs = clock.suspendedMs?.() ?? 0
    // A lease is granted to one particular replica, which is identified by an incarnation number from this counter.
    // Start the counter at a random value, so that a lease granted before a restart, or to an earlier replica, is never
    // mistaken for a current one.
    this.#incarnation = random.below(2 ** 31) * 2 ** 21
    this.#context = {
      name,
      lease,
      send,
      now: () => this.now(),
      changed: () => this.#changed(),
      stepped: (replica, nowMs) => this.#schedule(replica.nextMs(nowMs), nowMs),
      released: (replica, heldMs) => this.#released(replica, heldMs),
      closed: (replica) => {
        if (this.#replicas.get(replica.id) === replica) this.#replicas.delete(replica.id)
        this.#changed()
      },
    }
  }

  /**
   * Starts managing the lease of a newly opened replica of the subscription table. The lease guarantees for a limited
   * time that the replica is current enough to route publishes.
   */
  readonly watch: WatchReplicas = (replica) => {
    const leased = new LeasedReplica(replica, this.#context, ++this.#incarnation)
    leased.setRenewing(this.#renews)
    this.#replicas.set(replica.id, leased)
    this.#changed()
    return leased
  }

  /**
   * Returns the monotonic time in ms, to compare with lease expiry times. If the machine was suspended, it first
   * invalidates all leases, which may have expired meanwhile.
   */
  now(): number {
    const { clock } = this.#options
    const nowMs = clock.monotonic()
    const suspendedMs = clock.suspendedMs?.() ?? 0
    const slept = suspendedMs - this.#suspendedMs > SUSPEND_MS_MAX
    this.#suspendedMs = suspendedMs
    if (slept) this.#invalidateAll(nowMs)
    return nowMs
  }

  /** Handles a lease message from another store. */
  received(from: string, range: string, message: MatchMessage): void {
    this.#replicas.get(range)?.received(from, message)
  }

  /**
   * Returns the key interval of each local replica of the subscription table, and the time until which it may be used
   * to route publishes.
   */
  spans(): LeasedSpan[] {
    return Array.from(this.#replicas.values(), (replica) => {
      const { start, end } = replica.boundary
      return { range: replica.id, start, end, untilMs: this.#untilMs(replica) }
    })
  }

  /**
   * Calls `listener` when the part of the subscription table that this node may route publishes with changes. That
   * happens when a lease becomes valid or comes to cover fewer keys, but not when one is merely renewed.
   */
  onChange(listener: () => void): void {
    this.#listeners.push(listener)
  }

  /**
   * To route a publish, this node needs leases which guarantee that its copy of the subscriptions is up to date. This
   * method immediately requests the leases that are missing or expired.
   */
  want(): void {
    const nowMs = this.now()
    if (nowMs - this.#wantedMs < WANT_MS || this.#ticks.isStopped) return
    this.#wantedMs = nowMs
    for (const replica of this.#replicas.values()) if (replica.untilMs <= nowMs) replica.want(nowMs)
  }

  /** Stops or resumes renewing the leases. While that is stopped, they are requested only by {@link want}. */
  setRenewing(renews: boolean): void {
    this.#renews = renews
    for (const replica of this.#replicas.values()) replica.setRenewing(renews)
    const nowMs = this.now()
    this.#schedule(nowMs, nowMs)
  }

  stop(): void {
    this.#ticks.stop()
  }

  collect(sink: MetricSink): void {
    const nowMs = this.#options.clock.monotonic()
    let holds = 0
    let held = 0
    for (const replica of this.#replicas.values()) {
      if (this.#untilMs(replica) > nowMs) holds++
      held += replica.heldAnswers
    }
    sink.gauge(
      'flockmq_match_leases',
      'Subscription ranges whose copy on this node is confirmed current by a match lease, as QoS 1 and 2 publishes require',
      holds,
    )
    sink.gauge('flockmq_match_lease_ranges', 'Subscription ranges with a replica on this node', this.#replicas.size)
    sink.gauge(
      'flockmq_match_held_answers',
      'Subscribes and unsubscribes that are not acknowledged yet, because other nodes have still to apply them',
      held,
    )
    sink.histogram(
      'flockmq_match_held_seconds',
      'Time that subscription changes waited for other nodes to apply them before being acknowledged',
      this.#held,
    )
    sink.counter(
      'flockmq_match_sleeps_total',
      'Times that this machine was suspended, after which the node had to confirm again that its copy of the subscriptions is current',
      this.#sleeps,
    )
  }

  #untilMs({ untilMs, left }: LeasedReplica): number {
    if (left === null) return untilMs
    return Math.min(untilMs, this.#replicas.get(left)?.untilMs ?? Number.NEGATIVE_INFINITY)
  }

  #invalidateAll(nowMs: number): void {
    this.#sleeps++
    for (const replica of this.#replicas.values()) replica.invalidate(nowMs)
    this.#changed()
    this.#schedule(nowMs, nowMs)
  }

  #changed(): void {
    for (const listener of this.#listeners) listener()
  }

  #released({ id }: LeasedReplica, heldMs: number): void {
    this.#held.observe(heldMs / 1_000)
    const { log, lease = MATCH_LEASE, clock } = this.#options
    const nowMs = clock.monotonic()
    if (heldMs <= lease.leaseMs || nowMs - this.#warnedMs < WARN_MS) return
    this.#warnedMs = nowMs
    const ms = Math.round(heldMs)
    log.warn(
      { range: id, heldMs: ms },
      'Slow subscribe or unsubscribe: other nodes were late to confirm the change; check for slow or unreachable nodes',
    )
  }

  #schedule(atMs: number, nowMs: number): void {
    if (atMs < Number.POSITIVE_INFINITY) this.#ticks.hurry({ atMs: Math.max(atMs, nowMs + TICK_MS_MIN) })
  }

  #tick(): void {
    const nowMs = this.now()
    let nextMs = Number.POSITIVE_INFINITY
    for (const replica of this.#replicas.values()) {
      // `nextMs` no longer shows a lease that has just expired, but held responses may have been waiting for that.
      if (replica.heldAnswers > 0 || replica.nextMs(nowMs) <= nowMs) replica.tick(nowMs)
      nextMs = Math.min(nextMs, replica.nextMs(nowMs))
    }
    this.#schedule(nextMs, nowMs)
  }
}
