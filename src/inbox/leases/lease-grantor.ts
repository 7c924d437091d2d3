import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { coalesce } from '../../base/scheduling/coalesce.ts'
import type { Clock } from '../../base/time/clock.ts'
import { FIRST_KEY } from '../../kv/engine/bytes.ts'
import { BULK, type LeaseRequest, type LeaseResponse, NODE_LEASE, NodeLeader, Takeovers } from '../../kv/lease/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { WatchedReplica, WatchReplicas } from '../../kv/store/replica-observer.ts'
import { readNodes } from '../fencing/store/fencing.ts'
import type { InboxRanges } from '../ranges.ts'
import type { ContendedEffect, NodeEffect } from '../store/effects.ts'
import type { Command } from '../store/tables.ts'
import { QuiescedRanges } from './quiesced-ranges.ts'
import { SharedConfirmation } from './shared-confirmation.ts'

export interface InboxLeaseGrantorOptions {
  clock: Clock
  defer: (callback: () => void) => void
  log: Logger
  /**
   * Removes the subscriptions of a node whose lease has expired from the routing table. Subscriptions from later
   * incarnations of that node are kept.
   */
  nodeGone: (node: string, incarnation: number) => Promise<void>
}

interface Leadership {
  readonly term: number
  readonly machine: NodeLeader
  readonly takeovers: Takeovers
  ready: boolean
  version: number
  readonly confirmation: SharedConfirmation
  /** The revocations of other nodes' leases that this leader has proposed, and whose results are still pending. */
  readonly proposed: Set<string>
  /**
   * The nodes whose leases have expired and whose subscriptions must still be removed from the routing table, each with
   * its last affected incarnation. Only the leader of the first range that stores sessions does this cleanup.
   */
  readonly owed: Map<string, { incarnation: number; inFlight: boolean; retryAtMs: number }>
}

interface Replica {
  readonly watched: WatchedReplica
  /** The range's descriptor when it was last compared. */
  descriptor: RangeDescriptor
  led: Leadership | null
}

/**
 * The longest event loop pause, in ms, that counts towards the expiry of other nodes' leases. A longer pause restarts
 * their expiry timers, because this node could not receive renewals in the meantime.
 */
const STALL_MS = 2_000
const RETRY_MS = 1_000

/**
 * Grants the leases that nodes need in order to serve persistent sessions, for the ranges that this node leads. Once a
 * node's lease has expired, its further requests are rejected.
 */
export class InboxLeaseGrantor {
  fences = 0
  /** Number of persistent sessions that were marked offline because their node was fenced (lost its lease). */
  sessions = 0
  readonly #options: InboxLeaseGrantorOptions
  readonly #replicas = new Map<string, Replica>()
  /** The replicas that are polled. The others are quiesced, and wake before anything in them changes. */
  readonly #awake = new Set<Replica>()
  readonly #quiesced: QuiescedRanges
  #localRanges: readonly RangeDescriptor[] | null = null
  #ranges: InboxRanges | null = null
  #polledMs: number
  /** Polls the replicas in the next event loop turn. */
  readonly #pollSoon: () => void

  constructor(options: InboxLeaseGrantorOptions) {
    this.#options = options
    this.#quiesced = new QuiescedRanges(options.clock)
    this.#pollSoon = coalesce(options.defer, () => {
      if (this.#ranges === null) return
      this.poll()
      this.onChange()
    })
    this.#polledMs = options.clock.monotonic()
  }

  /**
   * Starts watching a local replica of a range that stores sessions. Returns the callbacks for its leader changes,
   * splits and merges.
   */
  readonly watch: WatchReplicas = (watched) => {
    const replica: Replica = { watched, descriptor: watched.range.latest, led: null }
    this.#replicas.set(watched.id, replica)
    this.#awake.add(replica)
    this.#localRanges = null
    const wake = () => this.#wake(replica)
    const changed = () => {
      wake()
      this.#pollSoon()
    }
    return {
      leaderChanged: changed,
      split: changed,
      merged: changed,
      applied: wake,
      woke: wake,
      closed: () => {
        this.#quiesced.remove(watched)
        this.#awake.delete(replica)
        this.#localRanges = null
        if (this.#replicas.get(watched.id) === replica) this.#replicas.delete(watched.id)
      },
    }
  }

  /**
   * Called when this node, as a range's leader, has updated its list of the nodes that may serve the range's sessions.
   * It also updates that list when the range's leader or key boundaries change.
   */
  onChange: () => void = () => {}

  start(ranges: InboxRanges): void {
    this.#ranges = ranges
    this.#pollSoon()
  }

  stop(): void {
    this.#ranges = null
  }

  /** Returns the descriptors of the `inbox` ranges that have a replica here. The array stays the same until one changes. */
  localRanges(): readonly RangeDescriptor[] {
    for (const replica of this.#awake) this.#noteDescriptor(replica)
    return (this.#localRanges ??= [...this.#replicas.values()].map(({ descriptor }) => descriptor))
  }

  /**
   * Handles changes of Raft leadership, and the expiry of nodes' leases to serve persistent sessions. Called
   * periodically and after each change.
   */
  poll(): void {
    const nowMs = this.#options.clock.monotonic()
    const hasStalled = nowMs - this.#polledMs > STALL_MS
    this.#polledMs = nowMs
    if (hasStalled) this.restartTimers()
    for (const { id } of this.#quiesced.expired(nowMs)) this.#wake(this.#replicas.get(id)!)
    for (const replica of this.#awake) {
      this.#syncReplica(replica, nowMs)
      if (replica.led?.ready) this.#act(replica, replica.led, nowMs)
      this.#rest(replica, nowMs)
    }
  }

  /**
   * Gives other nodes more time to renew their leases, by restarting the expiry timers. Called after this process was
   * stalled or suspended, because it could not read their renewals meanwhile.
   */
  restartTimers(): void {
    const nowMs = this.#options.clock.monotonic()
    this.#quiesced.clockStalled(nowMs)
    for (const { led } of this.#replicas.values()) {
      if (led === null) continue
      led.confirmation.forget()
      led.machine.clockStalled(nowMs)
      led.takeovers.restart(nowMs)
    }
  }

  /**
   * Handles another node's request for a lease, which is the right to serve the persistent sessions stored in a range.
   * Only the range's leader responds.
   */
  handleRequest(range: string, request: LeaseRequest, reply: (response: LeaseResponse) => void): void {
    if (range === BULK) return this.#quiesced.handleRequest(request, reply)
    const replica = this.#replicas.get(range)
    if (replica === undefined) return
    const { clock } = this.#options
    const requestedMs = clock.monotonic()
    this.#syncReplica(replica, requestedMs)
    const { led } = replica
    if (led === null) return
    led.takeovers.requested(request.holder, requestedMs)
    led.confirmation.whenConfirmed(requestedMs, () => {
      if (replica.led !== led || this.#replicas.get(range) !== replica) return
      const nowMs = clock.monotonic()
      this.#syncReplica(replica, nowMs)
      // Do not respond to the node's request for a lease if this replica has lost its leadership since the request
      // arrived. The same applies if the range is about to be merged into another one.
      if (replica.led !== led || replica.watched.range.merge.frozen !== null) return
      // A new incarnation makes the leader fence the previous one.
      if (!led.machine.tracks(request.holder, request.incarnation)) this.#wake(replica)
      const response = led.machine.handleRequest(request, nowMs, requestedMs)
      reply(response.type === 'granted' ? { ...response, index: this.#quiesced.revisionOf(replica.watched) } : response)
    })
  }

  /**
   * Called when a client is waiting to take over its session from another node. If that node is unresponsive, its lease
   * may be revoked early, so that the client need not wait for it to expire.
   */
  contended(range: string, { node, incarnation }: ContendedEffect): void {
    const replica = this.#replicas.get(range)
    if (replica === undefined) return
    this.#wake(replica)
    replica.led?.takeovers.wanted(node, incarnation, this.#options.clock.monotonic())
  }

  /**
   * Updates the range leader's record of which nodes may serve the range's sessions. Called after a committed command
   * has granted that right to a node or revoked it.
   */
  applied(range: string, effect: NodeEffect): void {
    const led = this.#replicas.get(range)?.led
    if (!led?.ready) return
    const { node, present, fenced, owesRoutes, isFence, sessions } = effect
    if (fenced > 0) led.machine.fenced(node, fenced)
    if (present > 0) led.machine.attached(node, present)
    if (owesRoutes) this.#scheduleRouteRemoval(led, node, fenced)
    else led.owed.delete(node)
    this.sessions += sessions
    if (!isFence) return
    this.fences++
    const fields = { host: node, incarnation: fenced, range }
    const message = `Node fenced after a restart or an expired lease: marking the persistent sessions of ${node} as offline`
    this.#options.log.warn(fields, message)
    this.#pollSoon()
  }

  /** Stops polling a replica whose group is quiesced, unless it leads and has a fence or a cleanup pending. */
  #rest(replica: Replica, nowMs: number): void {
    const { watched, led } = replica
    if (!watched.group.quiescent) return
    if (led !== null) {
      const isBusy = !led.ready || led.proposed.size + led.owed.size > 0 || led.takeovers.isPending
      if (isBusy || watched.range.merge.frozen !== null) return
      if (led.machine.toFence(nowMs).length > 0) return
      this.#quiesced.add(watched, led, nowMs)
    }
    this.#noteDescriptor(replica)
    this.#awake.delete(replica)
  }

  #wake(replica: Replica): void {
    if (this.#awake.has(replica) || this.#replicas.get(replica.watched.id) !== replica) return
    this.#awake.add(replica)
    this.#quiesced.remove(replica.watched)
  }

  #noteDescriptor(replica: Replica): void {
    const { latest } = replica.watched.range
    if (replica.descriptor === latest) return
    replica.descriptor = latest
    this.#localRanges = null
  }

  /**
   * Updates the leases that this node grants for serving a range's sessions, after the range's leader or key boundaries
   * have changed.
   */
  #syncReplica(replica: Replica, nowMs: number): void {
    const { group, range } = replica.watched
    if (!group.leads || range.halted !== null) {
      if (replica.led !== null) this.#wake(replica)
      replica.led = null
      return
    }
    let { led } = replica
    if (led === null || led.term !== group.term) {
      const machine = new NodeLeader(nowMs, NODE_LEASE)
      const takeovers = new Takeovers(nowMs)
      const confirmation = new SharedConfirmation(this.#options.clock, replica.watched.confirm, machine)
      led = {
        term: group.term,
        machine,
        takeovers,
        ready: false,
        version: 0,
        confirmation,
        proposed: new Set(),
        owed: new Map(),
      }
      replica.led = led
    }
    const { version } = range.latest.epoch
    if (led.ready ? version === led.version : !group.established) return
    const nodes = readNodes(range.reader, range.latest.start)
    const attached = nodes
      .filter(({ record }) => record.present > 0)
      .map(({ node, record }) => ({ host: node, incarnation: record.present }))
    const fenced = nodes
      .filter(({ record }) => record.fenced > 0)
      .map(({ node, record }) => ({ host: node, incarnation: record.fenced }))
    if (!led.ready) led.machine.ready(attached, fenced, version)
    else {
      // After a range merge, the leader does not know which leases the absorbed range had granted. To be safe, assume
      // that every node that serves sessions of this range still holds a valid lease.
      led.machine.bounded(version)
      for (const { host, incarnation } of fenced) led.machine.fenced(host, incarnation)
      led.machine.adopt(attached, version, nowMs)
    }
    led.takeovers.restart(nowMs)
    led.ready = true
    led.version = version
    for (const { node, record } of nodes) if (record.owesRoutes) this.#scheduleRouteRemoval(led, node, record.fenced)
  }

  #act({ watched }: Replica, led: Leadership, nowMs: number): void {
    const ranges = this.#ranges
    if (ranges === null || watched.range.merge.frozen !== null) return
    const key = watched.range.latest.start ?? FIRST_KEY
    for (const { host, incarnation } of led.takeovers.takeDue(nowMs)) led.machine.fenceEarly(host, incarnation)
    for (const { host: node, incarnation } of led.machine.toFence(nowMs)) {
      const name = `${node} ${incarnation}`
      if (led.proposed.has(name)) continue
      led.proposed.add(name)
      // Propose the revocation of the node's lease directly on this replica, so that it fails if leadership was lost.
      // It must not be retried at a new leader, which may have renewed that lease.
      watched.propose({ type: 'fence', key, node, incarnation } satisfies Command, () => led.proposed.delete(name))
    }
    for (const [node, owed] of led.owed) {
      if (!owed.inFlight && owed.retryAtMs <= nowMs) this.#removeRoutes(node, owed, ranges)
    }
  }

  #scheduleRouteRemoval(led: Leadership, node: string, incarnation: number): void {
    if (led.owed.get(node)?.incarnation === incarnation) return
    led.owed.set(node, { incarnation, inFlight: false, retryAtMs: 0 })
    this.#pollSoon()
  }

  #removeRoutes(
    node: string,
    owed: { incarnation: number; inFlight: boolean; retryAtMs: number },
    ranges: InboxRanges,
  ): void {
    const { incarnation } = owed
    owed.inFlight = true
    this.#options
      .nodeGone(node, incarnation)
      .then(() => ranges.mutate(FIRST_KEY, { type: 'routed', key: FIRST_KEY, node, incarnation }))
      .catch((error: unknown) => {
        const message = `Failed to remove the subscriptions of fenced node ${node}: retrying`
        // UNAVAILABLE and CLOSED are expected while this node starts or stops, so they are logged at debug level.
        const isExpected = error instanceof BrokerError && (error.code === 'UNAVAILABLE' || error.code === 'CLOSED')
        this.#options.log[isExpected ? 'debug' : 'warn']({ err: error, host: node }, message)
      })
      .finally(() => {
        owed.inFlight = false
        owed.retryAtMs = this.#options.clock.monotonic() + RETRY_MS
      })
  }
}
