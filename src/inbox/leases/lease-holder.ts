import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import { HOLD_MS } from '../../kv/client/client.ts'
import { FIRST_KEY, spanAt, within } from '../../kv/engine/bytes.ts'
import { BULK, type LeaseRequest, type LeaseResponse, NodeHolder } from '../../kv/lease/index.ts'
import { compareEpochs } from '../../kv/range/boundary.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { InboxRanges } from '../ranges.ts'
import { type AttachedSession, AttachedSessions } from './attached-sessions.ts'
import type { Incarnations, LeasePorts, LeaseWatch } from './contract.ts'
import { coveringRanges } from './range-cover.ts'

export interface InboxLeaseHolderOptions {
  /** Host id of this node. */
  node: string
  incarnations: Incarnations
  clock: Clock
  scheduler: Pick<Scheduler, 'forEach'>
  log: Logger
  ports: LeasePorts
  /** Returns the ranges that have a replica on this node. The array stays the same until one of them changes. */
  here: () => readonly RangeDescriptor[]
  /** Called as soon as this node notices that the machine was suspended. */
  slept: () => void
  /** Asks this node's own replica of a range for a lease to serve the range's sessions, without using the network. */
  requestLocally: (range: string, request: LeaseRequest, reply: (answer: LeaseResponse) => void) => void
}

/** The store that last renewed this node's lease to serve a range's sessions, and the time of that renewal. */
interface LastGrant {
  store: string
  ms: number
}

/**
 * After this many ms without a lease renewal, this node sends its renewal requests to all of the range's voters. Until
 * then it sends them only to the replica that last granted the lease.
 */
const LAST_GRANT_MS = 750
/**
 * A node may serve sessions only while it holds time-limited leases. If the machine sleeps for longer than this many
 * ms, the node assumes that they have expired. Shorter sleeps are harmless, because each lease includes a safety margin
 * for closing connections.
 */
export const SLEPT_MS = 500
/** Minimum interval in ms between the extra lease requests that waiting CONNECTs cause. */
const WANT_MS = 100
/**
 * One check accounts for at most this many ms of a suspension. The time for which this process was stalled thus does not
 * count, because it could not renew its leases then.
 */
const CHECK_MS_MAX = 500
/**
 * Suspended connections answer pings once their range has been reachable for this many ms of the suspension. A node
 * that is cut off or fenced knows that by then.
 */
export const PINGS_AFTER_MS = 1_500

/**
 * Obtains and renews this node's leases. A lease is a time-limited right to serve the sessions that one range of the
 * session store (`inbox`) holds. The node needs one from every such range, because its clients' sessions may be in any
 * of them.
 *
 * Connections are suspended while their lease is overdue. A lease that has expired is not a fence: the next grant proves
 * that no leader has fenced this node, and resumes them. They are closed if the node is fenced, if it is cut off when
 * the lease expires, or after {@link HOLD_MS}.
 */
export class InboxLeaseHolder implements LeaseWatch {
  untilMs = Number.POSITIVE_INFINITY
  answersPings = false
  /**
   * Number of connections that were closed because this node lost the right to serve their sessions. Either its lease
   * ended, or the cluster declared it failed.
   */
  closed = 0
  /** Number of times that this node learned that the cluster had treated it as failed (fenced it). */
  fenced = 0
  /**
   * How often clients were disconnected because the range that stores their sessions split or merged repeatedly while
   * this node's lease was overdue. The node then cannot prove that it may still serve them.
   */
  discontinuities = 0
  readonly owners = new AttachedSessions()
  /**
   * Called when this node recovers from being declared failed. Adds the subscriptions of its clients to the routing
   * table again, under the node's new incarnation number. Resolves when all are added.
   */
  renew: (incarnation: number) => Promise<void> = async () => {}
  readonly #options: InboxLeaseHolderOptions
  readonly #machine: NodeHolder
  #ranges: InboxRanges | null = null
  /** All ranges that store sessions, in key order. Empty until they are known. */
  #spans: readonly RangeDescriptor[] = []
  #spansById = new Map<string, RangeDescriptor>()
  /** The gossiped and local descriptors from which `#spans` was last computed. */
  #gossiped: readonly RangeDescriptor[] = []
  #local: readonly RangeDescriptor[] = []
  readonly #lastGrants = new Map<string, LastGrant>()
  /**
   * This node's incarnation as registered with each range that stores sessions, by range id. Null while the
   * registration is in flight.
   */
  readonly #entered = new Map<string, number | null>()
  /** True if this incarnation is registered with every range. */
  #hasEnteredAll = false
  /**
   * The ranges whose clients are suspended because this node did not renew its right to serve them (its lease) in time.
   * Null after a range split or merge, so that every connection is checked again.
   */
  #suspended: readonly RangeDescriptor[] | null = null
  /**
   * The ranges that split or merged while this node's lease to serve their sessions was overdue. Their clients stay
   * suspended until the range that kept the old id grants a new lease.
   */
  #unconfirmed: RangeDescriptor[] = []
  /**
   * By range id: for how long its connections have been suspended, for how much of the latest part of that time
   * the range has been reachable, and whether they have been closed.
   */
  #overdue = new Map<string, { ms: number; reachableMs: number; isClosed: boolean }>()
  #checkedMs = 0
  /** The CONNECTs that wait for a lease. */
  readonly #waiting = new Set<{ key: Uint8Array; done: () => void }>()
  #wantedMs = Number.NEGATIVE_INFINITY
  /**
   * The total time in ms that the machine had spent asleep when this was last checked. An increase reveals that it has
   * slept since.
   */
  #suspendedMs: number

  constructor(options: InboxLeaseHolderOptions) {
    this.#options = options
    this.#machine = new NodeHolder(options.node, options.incarnations.next())
    this.#suspendedMs = options.clock.suspendedMs?.() ?? 0
    options.ports.attach((from, range, message) => {
      if (message.type === 'answer') this.#onResponse(from, range, message.answer)
      else if (message.type === 'request')
        options.requestLocally(range, message.request, (answer) =>
          options.ports.send(from, range, { type: 'answer', answer }),
        )
    })
  }

  get incarnation(): number {
    return this.#machine.incarnation
  }

  /** Number of ranges from which this node currently holds a valid lease to serve sessions. */
  get held(): number {
    const nowMs = this.#nowMs()
    return this.#spans.filter(({ id }) => this.#machine.holds(id, nowMs)).length
  }

  start(ranges: InboxRanges): void {
    this.#ranges = ranges
    this.tick()
  }

  /**
   * Whether this node may currently serve the session stored at `key`, because it has a valid lease from that session's
   * range.
   */
  holds(key: Uint8Array): boolean {
    if (this.#options.ports.lonely()) return true
    const range = spanAt(this.#spans, key)
    return range !== undefined && this.#machine.holds(range.id, this.#nowMs())
  }

  /**
   * Starts tracking a connection that has just taken ownership of its persistent session. The connection is suspended
   * immediately if this node's lease to serve the session is overdue.
   */
  addOwner(connection: string, owner: Omit<AttachedSession, 'isSuspended'>): void {
    const isSuspended = this.#isSuspended(owner.key)
    this.owners.add(connection, { isSuspended, ...owner })
    if (isSuspended) owner.suspend(true)
  }

  /**
   * Whether another node's process is known to have ended, because it refuses connections. If so, a client that had a
   * clean session on that node may connect here immediately. It need not wait until the cluster declares that node
   * failed.
   */
  async isDead(node: string): Promise<boolean> {
    return await this.#options.ports.refusesConnections(node)
  }

  /**
   * Waits until this node has the right (a lease) to serve the session stored at `key`. Rejects if that takes longer
   * than `msMax`.
   */
  async ready(key: Uint8Array, msMax: number): Promise<void> {
    if (this.#isReady(key)) return
    await new Promise<void>((resolve) => {
      const done = () => {
        cancel()
        this.#waiting.delete(waiter)
        resolve()
      }
      const waiter = { key, done }
      const cancel = this.#options.clock.after(msMax, done)
      this.#waiting.add(waiter)
      if (this.#nowMs() - this.#wantedMs >= WANT_MS) this.tick()
    })
    if (this.#isReady(key)) return
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot open a persistent session: the range (shard) that stores it has not confirmed this node as live, and may have no quorum; try again',
    )
  }

  /**
   * Called when a range responds that it has declared this node failed (fenced it), so that the node may no longer
   * serve its sessions. The node closes their connections and recovers as if it had restarted, with a new incarnation
   * number.
   */
  isFenced(incarnation: number): void {
    if (incarnation !== this.incarnation || this.#machine.state === 'fenced') return
    this.#machine.fence(incarnation)
    this.#reincarnate()
  }

  /**
   * Call this when a range with a local replica may have a new leader. Any overdue lease to serve sessions is then
   * requested again immediately.
   */
  onLeaderChange(): void {
    const nowMs = this.#nowMs()
    for (const { id } of this.#spans) if (nowMs >= this.#machine.activeUntilMs(id)) this.#machine.requestNow(id)
    this.tick()
  }

  check(nowMs: number): void {
    if (nowMs >= this.untilMs) this.tick()
  }

  /**
   * Renews this node's leases to serve sessions, and suspends or closes the connections whose lease is overdue. Also
   * retries marking the sessions of closed connections as offline.
   */
  tick(): void {
    if (this.#ranges === null) return
    const nowMs = this.#nowMs()
    // First suspend the clients whose session lease is overdue. If they are closed below, their buffered output is then
    // not sent.
    this.#updateSuspended()
    this.#learnRanges()
    if (this.#slept()) this.#machine.clockStalled()
    if (this.#waiting.size > 0 && nowMs - this.#wantedMs >= WANT_MS) {
      this.#wantedMs = nowMs
      for (const { id } of this.#spans) if (!this.#isRangeActive(id, nowMs)) this.#machine.requestNow(id)
    }
    this.#sendRequests(nowMs)
    this.#settle()
    this.#closeExpired(this.#ranges, nowMs)
    this.owners.settle(this.#ranges, this.incarnation, nowMs)
  }

  /**
   * Announces this node's shutdown to every range that stores sessions, so that its silence is not taken for a failure.
   * Sends nothing if a connection still uses a stored session.
   */
  async leave(): Promise<void> {
    const ranges = this.#ranges
    this.#ranges = null
    if (ranges === null || !this.owners.none) return
    const { node } = this.#options
    const exits = [...this.#entered].map(([id, incarnation]) => {
      const range = this.#spansById.get(id)
      if (range === undefined || incarnation === null) return null
      const key = range.start ?? FIRST_KEY
      return ranges.mutate(key, { type: 'exit', key, node, incarnation }, { deadlineMs: 1_000, independent: true })
    })
    // Ignore failures to announce this node's shutdown to the ranges. They stop accepting this process's commands
    // anyway once the node restarts or its lease expires.
    await Promise.allSettled(exits)
  }

  #isReady(key: Uint8Array): boolean {
    const range = spanAt(this.#spans, key)?.id ?? ''
    return this.#machine.mayAcknowledge && this.#isRangeActive(range, this.#nowMs())
  }

  #isRangeActive(range: string, nowMs: number): boolean {
    return this.#options.ports.lonely() || nowMs < this.#machine.activeUntilMs(range)
  }

  /**
   * Suspends the clients whose sessions this node may not serve because its lease is overdue, and resumes the others.
   * Also sets the time of the next check.
   */
  #updateSuspended(): void {
    const nowMs = this.#nowMs()
    let untilMs = this.#machine.endsMs()
    const activeUntilMs = this.#machine.allActiveUntilMs()
    // Normally every lease is in time and was so before, and no range needs a visit.
    if (nowMs < activeUntilMs && this.#suspended?.length === 0 && this.#unconfirmed.length === 0) {
      this.untilMs = this.#options.ports.lonely() ? Number.POSITIVE_INFINITY : Math.min(untilMs, activeUntilMs)
      return
    }
    this.#unconfirmed = this.#unconfirmed.filter(({ id }) => !this.#isRangeActive(id, nowMs))
    const suspended = [...this.#unconfirmed]
    for (const range of this.#spans) {
      if (this.#isRangeActive(range.id, nowMs)) untilMs = Math.min(untilMs, this.#machine.activeUntilMs(range.id))
      else suspended.push(range)
    }
    // While a lease is overdue, a check is due after any stall, because the node may have been fenced meanwhile.
    if (suspended.length > 0) untilMs = Math.min(untilMs, nowMs + PINGS_AFTER_MS)
    this.untilMs = this.#options.ports.lonely() ? Number.POSITIVE_INFINITY : untilMs
    const before = this.#suspended
    if (before?.length === suspended.length && suspended.every(({ id }, i) => id === before[i]!.id)) return
    this.#suspended = suspended
    this.owners.suspendWhere((key) => this.#isSuspended(key))
  }

  #isSuspended(key: Uint8Array): boolean {
    return this.#suspended?.some((range) => within(key, range)) ?? false
  }

  /**
   * Decides whether suspended clients can still resume after the range that stores their sessions has split or merged.
   * They were suspended because this node's lease was overdue, and may resume only if it was not revoked.
   *
   * Only the left-hand range of a split or merge remembers a revocation. After one split or merge, the clients wait for
   * a new lease from that range. After several, a revocation cannot be ruled out, so they are disconnected.
   */
  #carryOver(before: readonly RangeDescriptor[], after: readonly RangeDescriptor[]): void {
    const nowMs = this.#nowMs()
    for (const old of before) {
      const version = after.find(({ id }) => id === old.id)?.epoch.version
      if (version === old.epoch.version || this.#isRangeActive(old.id, nowMs)) continue
      const parts = after.filter(({ start }) => within(start ?? FIRST_KEY, old))
      this.#unconfirmed.push(old)
      if (version !== undefined && parts.every(({ epoch }) => epoch.version === old.epoch.version + 1)) continue
      const lost = this.#unconfirmed.filter(({ id }) => id === old.id)
      this.#unconfirmed = this.#unconfirmed.filter(({ id }) => id !== old.id)
      this.discontinuities++
      this.#close((key) => lost.some((range) => within(key, range)))
    }
  }

  #sendRequests(nowMs: number): void {
    const { requests, bulkRequests } = this.#machine.tick(nowMs)
    for (const { range, request } of requests) this.#request(range, request, nowMs)
    for (const { leader, request } of bulkRequests) this.#send(leader, BULK, request)
  }

  #request(range: string, request: LeaseRequest, nowMs: number): void {
    const lastGrant = this.#lastGrants.get(range)
    const replicas = this.#spansById.get(range)?.replicas ?? []
    for (const { store, role } of replicas) {
      if (
        lastGrant !== undefined && nowMs - lastGrant.ms < LAST_GRANT_MS ? store !== lastGrant.store : role !== 'voter'
      )
        continue
      this.#send(store, range, request)
    }
  }

  #send(store: string, range: string, request: LeaseRequest): void {
    const { node, requestLocally, ports } = this.#options
    if (store === node) requestLocally(range, request, (answer) => this.#onResponse(node, range, answer))
    else ports.send(store, range, { type: 'request', request })
  }

  #onBulkResponse(from: string, answer: LeaseResponse): void {
    const nowMs = this.#nowMs()
    const refused = this.#machine.handleBulkResponse(from, answer, nowMs)
    for (const { range, renewedMs } of refused) this.#lastGrants.set(range, { store: from, ms: renewedMs })
    if (refused.length > 0 && this.#ranges !== null) this.#sendRequests(nowMs)
    this.#settle()
  }

  #onResponse(from: string, range: string, answer: LeaseResponse): void {
    if (range === BULK) return this.#onBulkResponse(from, answer)
    const nowMs = this.#nowMs()
    if (answer.type === 'granted') this.#lastGrants.set(range, { store: from, ms: nowMs })
    // Extending a lease that is in use changes nothing for the connections, and settling visits every range.
    const isInUse = nowMs < this.#machine.activeUntilMs(range) && this.#entered.get(range) === this.incarnation
    this.#machine.handleResponse(range, answer, nowMs, from)
    if (this.#machine.state === 'fenced') this.#reincarnate()
    else if (!isInUse) this.#settle()
  }

  /**
   * Resumes or suspends clients after this node has gained or lost the right to serve their sessions (a lease). Also
   * continues the CONNECTs that were waiting for that right.
   */
  #settle(): void {
    this.#updateSuspended()
    this.#enterHeld()
    if (this.#waiting.size === 0 || !this.#machine.mayAcknowledge) return
    const nowMs = this.#nowMs()
    if (!this.#spans.some(({ id }) => this.#isRangeActive(id, nowMs)) && !this.#options.ports.lonely()) return
    for (const { key, done } of this.#waiting) if (this.#isReady(key)) done()
  }

  /**
   * Registers this node's current incarnation number with each range whose sessions it may serve. From then on, the
   * range rejects this node's commands that carry a lower number, such as those sent before a restart.
   */
  #enterHeld(): void {
    if (this.#hasEnteredAll) return
    const nowMs = this.#nowMs()
    const { node } = this.#options
    const { incarnation } = this
    this.#hasEnteredAll = this.#spans.every(({ id }) => this.#entered.get(id) === incarnation)
    for (const { id, start: key = FIRST_KEY } of this.#spans) {
      const known = this.#entered.get(id)
      if (known === null || known === incarnation || !this.#machine.holds(id, nowMs)) continue
      this.#entered.set(id, null)
      this.#ranges?.mutateWith(key, { type: 'enter', key, node, incarnation }, (error, response) => {
        this.#entered.delete(id)
        this.#hasEnteredAll = false
        if (error === null && response === 'done') this.#entered.set(id, incarnation)
        else if (response === 'fenced') this.isFenced(incarnation)
      })
    }
  }

  #learnRanges(): void {
    const { ports, here } = this.#options
    const [gossiped, local] = [ports.gossipedRanges(), here()]
    const isSame = areSameEpochs(gossiped, this.#gossiped) && areSameEpochs(local, this.#local)
    this.#gossiped = gossiped
    this.#local = local
    if (isSame) return
    const spans = coveringRanges([...gossiped, ...local])
    if (spans === null) return
    const before = this.#spans
    this.#carryOver(before, spans)
    this.#spans = spans
    this.#spansById = new Map(spans.map((span) => [span.id, span]))
    let changed = spans.length !== before.length
    for (const span of spans) {
      const known = before.find(({ id }) => id === span.id)
      if (known?.epoch.version === span.epoch.version) continue
      changed = true
      // After a split, this node's lease to serve the original range's sessions is also valid for the new range. That
      // is safe because the lease covered the keys of both halves when it was granted.
      const from = known === undefined ? parentOf(span, before) : null
      this.#machine.enter(span.id, span.epoch.version, from)
    }
    if (!changed) return
    this.#hasEnteredAll = false
    this.#suspended = null
    for (const overdue of this.#overdue.values()) overdue.isClosed = false
    for (const { id } of before) {
      if (this.#spansById.has(id)) continue
      this.#machine.leave(id)
      this.#lastGrants.delete(id)
      this.#entered.delete(id)
    }
    this.#updateSuspended()
  }

  /** Closes the connections whose lease has expired, if waiting for a renewal is no longer their best chance. */
  #closeExpired(ranges: InboxRanges, nowMs: number): void {
    const elapsedMs = Math.min(CHECK_MS_MAX, nowMs - this.#checkedMs)
    const hasStalled = nowMs - this.#checkedMs > PINGS_AFTER_MS
    this.#checkedMs = nowMs
    const before = this.#overdue
    this.#overdue = new Map()
    for (const range of this.#suspended ?? []) {
      const key = range.start ?? FIRST_KEY
      const last = before.get(range.id)
      const ms = last === undefined ? 0 : last.ms + elapsedMs
      const reachableMs =
        last !== undefined && !hasStalled && ranges.isReachable(key) ? last.reachableMs + elapsedMs : 0
      const closes = (ranges.isCutOff(key) || ms >= HOLD_MS) && !this.#machine.holds(range.id, nowMs)
      this.#overdue.set(range.id, { ms, reachableMs, isClosed: closes })
      if (closes && !last?.isClosed) this.#close((each) => within(each, range))
    }
    const overdue = [...this.#overdue.values()]
    this.answersPings = overdue.length > 0 && overdue.every(({ reachableMs }) => reachableMs >= PINGS_AFTER_MS)
  }

  #close(isLost: (key: Uint8Array) => boolean): void {
    const closed = this.owners.closeWhere(({ key }) => isLost(key), this.#options.scheduler)
    if (closed === 0) return
    this.closed += closed
    const message =
      'Node lease expired: this node could not renew it with a range leader, and disconnected the clients whose sessions that range stores'
    this.#options.log.warn({ connections: closed }, message)
  }

  /**
   * Recovers after the cluster has declared this node failed. The node acts as if it had restarted: it closes all
   * connections that use a stored session, and continues under a new incarnation number.
   */
  #reincarnate(): void {
    const { log, node, incarnations, scheduler } = this.#options
    this.fenced++
    const closed = this.owners.closeWhere(() => true, scheduler)
    this.closed += closed
    const incarnation = incarnations.next()
    log.warn(
      { host: node, incarnation, connections: closed },
      'This node was fenced (the cluster treated it as failed): disconnected its clients and rejoining',
    )
    this.#entered.clear()
    this.#hasEnteredAll = false
    this.#machine.reincarnate(incarnation)
    this.#settle()
    this.renew(incarnation).then(
      () => {
        this.#machine.registered(incarnation)
        this.#settle()
      },
      (error: unknown) =>
        log.error(
          { err: error },
          "Failed to restore this node's subscriptions after the cluster had treated it as failed",
        ),
    )
    this.tick()
  }

  #slept(): boolean {
    const suspendedMs = this.#options.clock.suspendedMs?.() ?? 0
    const slept = suspendedMs - this.#suspendedMs > SLEPT_MS
    this.#suspendedMs = suspendedMs
    if (slept) this.#options.slept()
    return slept && !this.#options.ports.lonely()
  }

  #nowMs(): number {
    return this.#options.clock.monotonic()
  }
}

function areSameEpochs(a: readonly RangeDescriptor[], b: readonly RangeDescriptor[]): boolean {
  if (a === b) return true
  return a.length === b.length && a.every((each, i) => each.id === b[i]!.id && compareEpochs(each, b[i]!) === 0)
}

function parentOf(child: RangeDescriptor, before: readonly RangeDescriptor[]): string | null {
  const key = child.start ?? FIRST_KEY
  const parent = before.find((each) => within(key, each) && each.epoch.version < child.epoch.version)
  return parent?.id ?? null
}
