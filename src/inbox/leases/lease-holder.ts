import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { FIRST_KEY, spanAt, within } from '../../kv/engine/bytes.ts'
import { type LeaseRequest, type LeaseResponse, NodeHolder } from '../../kv/lease/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { InboxRanges } from '../feed/types.ts'
import { type AttachedSession, AttachedSessions } from './attached-sessions.ts'
import type { Incarnations, LeasePorts, LeaseWatch } from './contract.ts'
import { coveringRanges } from './range-cover.ts'

export interface InboxLeaseHolderOptions {
  /** Host id of this node. */
  node: string
  incarnations: Incarnations
  clock: Clock
  log: Logger
  ports: LeasePorts
  /** Returns the ranges that have a replica on this node. */
  here: () => RangeDescriptor[]
  /** Called as soon as this node notices that the machine was suspended. */
  slept: () => void
  /** Sends a lease request to a range replica on this node, without using the network. */
  requestLocally: (range: string, request: LeaseRequest, reply: (answer: LeaseResponse) => void) => void
}

/** The store that last granted this node a lease from a range, and when. */
interface LastGrant {
  store: string
  ms: number
}

/**
 * This node normally sends a lease renewal only to the store that granted the previous lease. After this many ms
 * without a grant, it sends the renewal to all voters of the range.
 */
const LAST_GRANT_MS = 750
/**
 * If the machine sleeps for longer than this many ms, its leases are treated as expired. A shorter sleep fits in the
 * safety margin reserved for closing connections.
 */
const SLEPT_MS = 500

/**
 * Holds this node's node leases: time-limited rights to serve the sessions that an `inbox` range stores. The node needs
 * one from every `inbox` range, because its clients' sessions may be in any of them.
 */
export class InboxLeaseHolder implements LeaseWatch {
  untilMs = Number.POSITIVE_INFINITY
  /**
   * Number of connections closed because this node's lease on their sessions ended, or the cluster treated the node as
   * failed.
   */
  closed = 0
  /** Number of times that this node learned that the cluster had treated it as failed (fenced it). */
  fenced = 0
  /**
   * How often this node disconnected suspended clients because range splits or merges left it unable to prove that it
   * still owned their sessions.
   */
  discontinuities = 0
  readonly owners = new AttachedSessions()
  /**
   * Adds the subscription routes of this node's clients to the routing table again, under the node's new incarnation.
   * Resolves when all are added.
   */
  renew: (incarnation: number) => Promise<void> = async () => {}
  readonly #options: InboxLeaseHolderOptions
  readonly #machine: NodeHolder
  #ranges: InboxRanges | null = null
  /** All ranges that store sessions, in key order. Empty until they are known. */
  #spans: readonly RangeDescriptor[] = []
  readonly #lastGrants = new Map<string, LastGrant>()
  /**
   * This node registers its incarnation with each session range, using the `enter` command. This map holds the
   * registered incarnation by range id, or null while the command is in flight.
   */
  readonly #entered = new Map<string, number | null>()
  /**
   * The session ranges on which this node's lease is overdue for renewal. Clients with sessions in them are suspended.
   * A range split or merge resets this to null, which forces a new check of which connections to suspend.
   */
  #suspended: readonly RangeDescriptor[] | null = null
  /**
   * The old descriptors of session ranges that were split or merged while this node's lease on them was overdue.
   * Clients with sessions in these key spans are suspended. They resume when the range that kept the old id grants a
   * new lease.
   */
  #unconfirmed: RangeDescriptor[] = []
  #waiting: { key: Uint8Array; done: () => void }[] = []
  /** Total time in ms that the machine had spent asleep, as of the last tick. */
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

  /** Whether this node holds a valid lease for the range that contains the session. */
  holds(key: Uint8Array): boolean {
    if (this.#options.ports.lonely()) return true
    const range = spanAt(this.#spans, key)
    return range !== undefined && this.#machine.holds(range.id, this.#nowMs())
  }

  /**
   * Registers a connection that has just attached its stored session, and suspends it if this node's lease from the
   * session's range is overdue.
   */
  addOwner(connection: string, owner: Omit<AttachedSession, 'isSuspended'>): void {
    const isSuspended = this.#isSuspended(owner.key)
    this.owners.add(connection, { isSuspended, ...owner })
    if (isSuspended) owner.suspend(true)
  }

  /**
   * Whether another node's process is known to have ended. Its clean sessions can then be taken over immediately,
   * without waiting until its lease expires and it is fenced.
   */
  async isDead(node: string): Promise<boolean> {
    const { ports } = this.#options
    return ports.fastTakeover() && (await ports.refusesConnections(node))
  }

  /**
   * Resolves when this node holds the lease that it needs to attach the session to a connection. Rejects if that takes
   * longer than `msMax`.
   */
  async ready(key: Uint8Array, msMax: number): Promise<void> {
    if (this.#isReady(key)) return
    await new Promise<void>((resolve) => {
      const waiter = { key, done: () => resolve() }
      this.#waiting.push(waiter)
      this.#options.clock.after(msMax, () => {
        this.#waiting = this.#waiting.filter((each) => each !== waiter)
        resolve()
      })
      this.tick()
    })
    if (this.#isReady(key)) return
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot open a persistent session: the range that stores it has not granted this node a lease and may have no quorum; try again',
    )
  }

  /**
   * Called when a range responds that it has fenced this node's incarnation, that is, treats it as failed. The node may
   * then no longer serve its sessions, and continues under a new incarnation.
   */
  isFenced(incarnation: number): void {
    if (incarnation !== this.incarnation || this.#machine.state === 'fenced') return
    this.#machine.fence(incarnation)
    this.#reincarnate()
  }

  /**
   * Called when a range with a replica on this node may have a new leader. Immediately requests renewal of every
   * overdue lease of this node.
   */
  onLeaderChange(): void {
    const nowMs = this.#nowMs()
    for (const { id } of this.#spans) if (nowMs >= this.#machine.activeUntilMs(id)) this.#machine.requestNow(id)
    this.tick()
  }

  check(nowMs: number): void {
    if (nowMs >= this.untilMs) this.tick()
  }

  /** Renews leases, suspends or closes connections whose leases are overdue, and retries pending detaches. */
  tick(): void {
    if (this.#ranges === null) return
    const nowMs = this.#nowMs()
    // Suspend connections before closing any, so that a connection whose session this node no longer has a lease for
    // does not flush its buffered output.
    this.#updateSuspended()
    this.#learnRanges()
    if (this.#slept() && this.#machine.clockStalled().length > 0) this.#closeLost()
    for (const { key } of this.#waiting) this.#machine.requestNow(spanAt(this.#spans, key)?.id ?? '')
    const { requests, close } = this.#machine.tick(nowMs)
    for (const { range, request } of requests) this.#request(range, request, nowMs)
    if (close.length > 0) this.#closeLost()
    this.#settle()
    this.owners.settle(this.#ranges, this.incarnation)
  }

  /**
   * Deregisters this node from all ranges that store sessions (the `exit` command) if it serves no sessions any more.
   * The ranges then need not treat it as failed when its leases expire.
   */
  async leave(): Promise<void> {
    const ranges = this.#ranges
    this.#ranges = null
    if (ranges === null || !this.owners.none) return
    const { node } = this.#options
    const exits = [...this.#entered].map(([id, incarnation]) => {
      const range = this.#spans.find((each) => each.id === id)
      if (range === undefined || incarnation === null) return null
      const key = range.start ?? FIRST_KEY
      return ranges.mutate(key, { type: 'exit', key, node, incarnation }, { deadlineMs: 1_000 })
    })
    // Failing to deregister this node from a range (`exit`) is harmless: the range stops accepting this process's
    // commands anyway once the node restarts or its lease expires.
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
   * Suspends the connections whose session lease is overdue, and resumes the others. Also sets the time of the next
   * check.
   */
  #updateSuspended(): void {
    const nowMs = this.#nowMs()
    let untilMs = this.#machine.endsMs()
    this.#unconfirmed = this.#unconfirmed.filter(({ id }) => !this.#isRangeActive(id, nowMs))
    const suspended = [...this.#unconfirmed]
    for (const range of this.#spans) {
      if (this.#isRangeActive(range.id, nowMs)) untilMs = Math.min(untilMs, this.#machine.activeUntilMs(range.id))
      else suspended.push(range)
    }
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
   * Handles session ranges that were split or merged while this node's lease on them was overdue. The affected clients
   * are suspended. They may resume only if the old range has not fenced this node (revoked its right to serve them).
   *
   * After a split or merge, only the left-hand range remembers a fence. If there was just one such change, the clients
   * wait until that range grants a lease. If there were several, a fence cannot be ruled out, so the clients are
   * disconnected.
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

  #request(range: string, request: LeaseRequest, nowMs: number): void {
    const { node, requestLocally, ports } = this.#options
    const lastGrant = this.#lastGrants.get(range)
    const replicas = this.#spans.find(({ id }) => id === range)?.replicas ?? []
    for (const { store, role } of replicas) {
      if (
        lastGrant !== undefined && nowMs - lastGrant.ms < LAST_GRANT_MS ? store !== lastGrant.store : role !== 'voter'
      )
        continue
      if (store === node) requestLocally(range, request, (answer) => this.#onResponse(node, range, answer))
      else ports.send(store, range, { type: 'request', request })
    }
  }

  #onResponse(from: string, range: string, answer: LeaseResponse): void {
    const nowMs = this.#nowMs()
    if (answer.type === 'granted') this.#lastGrants.set(range, { store: from, ms: nowMs })
    this.#machine.handleResponse(range, answer, nowMs)
    if (this.#machine.state === 'fenced') this.#reincarnate()
    else this.#settle()
  }

  /**
   * Reacts when this node gains or loses a lease to serve a range's sessions: suspends or resumes their connections,
   * and continues the CONNECTs that were waiting for a lease.
   */
  #settle(): void {
    this.#updateSuspended()
    this.#enterHeld()
    if (this.#waiting.length === 0) return
    const ready = this.#waiting.filter(({ key }) => this.#isReady(key))
    this.#waiting = this.#waiting.filter((each) => !ready.includes(each))
    for (const { done } of ready) done()
  }

  /**
   * Registers this node's incarnation in each session range that has granted it a lease. The range then rejects the
   * commands of the node's earlier incarnations (fences them).
   */
  #enterHeld(): void {
    const nowMs = this.#nowMs()
    const { node } = this.#options
    const { incarnation } = this
    for (const { id, start: key = FIRST_KEY } of this.#spans) {
      const known = this.#entered.get(id)
      if (known === null || known === incarnation || !this.#machine.holds(id, nowMs)) continue
      this.#entered.set(id, null)
      this.#ranges?.mutateWith(key, { type: 'enter', key, node, incarnation }, (error, response) => {
        this.#entered.delete(id)
        if (error === null && response === 'done') this.#entered.set(id, incarnation)
        else if (response === 'fenced') this.isFenced(incarnation)
      })
    }
  }

  #learnRanges(): void {
    const { ports, here } = this.#options
    const spans = coveringRanges([...ports.gossipedRanges(), ...here()])
    if (spans === null) return
    const before = this.#spans
    this.#carryOver(before, spans)
    this.#spans = spans
    let changed = spans.length !== before.length
    for (const span of spans) {
      const known = before.find(({ id }) => id === span.id)
      if (known?.epoch.version === span.epoch.version) continue
      changed = true
      // After a split, this node's lease on the original range also applies to the new range. That lease was granted
      // before the split, so it covers the keys of both.
      const from = known === undefined ? parentOf(span, before) : null
      this.#machine.enter(span.id, span.epoch.version, from)
    }
    if (!changed) return
    this.#suspended = null
    for (const { id } of before) {
      if (spans.some((span) => span.id === id)) continue
      this.#machine.leave(id)
      this.#lastGrants.delete(id)
      this.#entered.delete(id)
    }
    this.#closeLost()
  }

  #closeLost(): void {
    this.#close((key) => !this.holds(key))
  }

  #close(isLost: (key: Uint8Array) => boolean): void {
    const closed = this.owners.closeWhere(({ key }) => isLost(key))
    if (closed === 0) return
    this.closed += closed
    const message =
      'Node lease expired: this node could not renew it with a range leader, and disconnected the clients whose sessions that range stores'
    this.#options.log.warn({ connections: closed }, message)
  }

  /** Recovers from being fenced: closes all connections that own sessions and continues under a new incarnation. */
  #reincarnate(): void {
    const { log, node, incarnations } = this.#options
    this.fenced++
    const closed = this.owners.closeWhere(() => true)
    this.closed += closed
    const incarnation = incarnations.next()
    log.warn(
      { host: node, incarnation, connections: closed },
      'This node was fenced (the cluster treated it as failed): disconnected its clients and rejoining',
    )
    this.#entered.clear()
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

function parentOf(child: RangeDescriptor, before: readonly RangeDescriptor[]): string | null {
  const key = child.start ?? FIRST_KEY
  const parent = before.find((each) => within(key, each) && each.epoch.version < child.epoch.version)
  return parent?.id ?? null
}
