/**
 * Admission control: limits the arrivals in progress, so that overload slows the node and never stops it. See
 * docs/repair/overload.md.
 *
 *     accept -> [wait] -> TLS -> CONNECT -> [wait] -> authenticate -> attach -> CONNACK -> first requests
 *               TLS waits here      other clients here  '------------------ an arrival ----------------'
 *
 * Connected clients, Raft, gossip and leases never wait here. They keep their priority because the limit holds every
 * queue that they share with arrivals to a short delay.
 */

import { heapCapacity } from '../../base/collections/capacity.ts'
import type { Slot } from '../../base/collections/slot-list.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { QueueingDelay } from '../../base/scheduling/queueing-delay.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { HealthReason } from '../../cluster/health.ts'
import { type Departing, Departures } from './departures.ts'
import { Lanes } from './lanes.ts'
import { AdaptiveLimit, LIMIT_INITIAL } from './limit.ts'
import { type AdmissionState, OverloadReport } from './overload-report.ts'
import { type ListConsumers, PreferredClients } from './preferred-clients.ts'
import { type Applicant, type ArrivingClient, Ticket } from './ticket.ts'
import { type LaneKey, WaitQueue } from './wait-queue.ts'

/** The interval at which the limit is adapted. The timer runs only while connections arrive or depart. */
const TICK_MS = 50
/** A connection is refused after waiting this long, so that a client with the usual timeout of 30 s learns why. */
export const WAIT_MS_MAX = 20_000
/** The consumers of filling queues are listed once a connection has waited this long, so a short burst costs no query. */
const LIST_AFTER_MS = 250
/** Maximum number of waiting connections, and bytes of their CONNECT packets. */
export const WAITING_MAX = 20_000
export const WAITING_BYTES_MAX = 64 * 1024 * 1024
/** This many connections may wait however close the node is to its limit on connections. */
const WAITING_MIN = 1_000
/** Maximum number of connections that are refused in one tick because they have waited too long. */
const EXPIRED_MAX = 128
/** How long TCP retransmits the data of a closed socket, with Linux's defaults. */
export const STALE_MS_MAX = 120_000
/** While new connections wait, departures get this fraction of the limit. */
const DEPARTURE_SHARE = 0.25
/**
 * Scales the delay of requests against that of the event loop. A write waits in the loops of several nodes, so its delay
 * overstates how late any of them is with heartbeats and leases.
 */
export const REQUEST_WEIGHT = 2 / 3
/** The weight applies above this limit. If fewer arrivals cause a long delay, the node is slow, and more would not help. */
const WEIGHTED_LIMIT_MIN = 64
/** Scales the latency of logins, which varies widely with a webhook, so that it must be twice as long to count. */
const LOGIN_WEIGHT = 0.5

export interface AdmissionOptions {
  clock: Clock
  log: Logger
  /** The meter to which the node's range clients report their latency. */
  delay: QueueingDelay
  /** Runs the start of an arrival or departure when the event loop has time for it. */
  schedule(run: () => void): void
  /** Returns how many more connections the process can open, given the number that wait. */
  freeConnections(waiting: number): number
  /** Lists the clients that go first. If absent, none does. */
  fillingConsumers?: ListConsumers | undefined
}

/** The admission control of one process. */
export class AdmissionControl implements MetricSource {
  readonly lanes: Lanes
  readonly #options: AdmissionOptions
  readonly #limit = new AdaptiveLimit()
  readonly #queue = new WaitQueue<Ticket>()
  readonly #departures = new Departures()
  readonly #preferred: PreferredClients
  readonly #report: OverloadReport
  /** The arrivals that the ticks watch, whether or not they count against the limit. */
  readonly #arrivals = new Set<Ticket>()
  #finished = 0
  #isSaturated = false
  readonly #ticks: BackgroundTask
  #onDeparturesStarted = () => {}
  #isClosed = false

  constructor(options: AdmissionOptions) {
    this.#options = options
    this.lanes = new Lanes(options.clock)
    this.#preferred = new PreferredClients(options.fillingConsumers ?? (async () => []), options.clock)
    this.#report = new OverloadReport(options.log)
    this.#ticks = new BackgroundTask(options.clock, (dueMs) => this.#tick(dueMs))
  }

  get hasWaiting(): boolean {
    return this.#queue.waiting > 0
  }

  /**
   * Whether a CONNECT may be from an attempt that its client has given up. After the kernel's backlog has overflowed,
   * TCP delivers such packets late, and each would take over its client's newer connection.
   */
  get expectsStaleConnects(): boolean {
    return this.#options.clock.monotonic() - this.#report.stormAtMs < STALE_MS_MAX
  }

  /**
   * Requests admission for a new connection. If the returned ticket is waiting, one of the applicant's methods is called
   * later. Otherwise the connection may proceed now. In both cases, the caller must {@link end} the ticket.
   */
  enter(applicant: Applicant, key: LaneKey, bytes: number): Ticket {
    const queue = this.#queue
    const limit = this.#limit.value
    const ticket = new Ticket(key, bytes, this.#options.clock.monotonic())
    // A tenant without arrivals may exceed the limit by one, so that it need not wait for another tenant's slow ones.
    // It must be next in turn, or a series of such tenants would keep the limit exceeded and starve those that wait.
    const fits = queue.waiting === 0 && queue.inProgress < limit
    if (fits || (queue.inProgress < 2 * limit && queue.goesFirst(key))) this.#begin(ticket)
    else {
      ticket.applicant = applicant
      queue.push(ticket)
      if (this.#takePass(ticket)) queue.prefer(ticket)
      this.#isSaturated = true
      // The applicant does not have its ticket yet, so it cannot be refused before this call returns.
      if (this.#isFull()) this.#options.schedule(() => this.#evict())
    }
    this.#ticks.wake(TICK_MS)
    return ticket
  }

  /** Continues the arrival of a connection that the listener had admitted, because its CONNECT has been parsed. */
  resume(ticket: Ticket): void {
    if (ticket.lane !== null) this.#queue.uncount(ticket)
    ticket.sinceMs = this.#options.clock.monotonic()
    this.#begin(ticket)
    this.#ticks.wake(TICK_MS)
  }

  /** Reports that the client has its CONNACK. The arrival continues while the client's first requests are pending. */
  opened(ticket: Ticket, client: ArrivingClient): void {
    this.#finished++
    if (ticket.lane === null) this.#queue.count(ticket)
    ticket.open(client, this.#options.clock.monotonic())
    this.#arrivals.add(ticket)
    this.#ticks.wake(TICK_MS)
  }

  /** Ends an arrival or a wait, because the connection has closed or needs no admission any more. */
  end(ticket: Ticket): void {
    if (ticket.phase === 'waiting') {
      this.#queue.remove(ticket)
      this.#report.outcomes.abandoned++
    } else if (ticket.lane !== null) {
      const hasStarted = ticket.applicant === null
      if (hasStarted && ticket.phase !== 'open') this.#finished++
      this.#queue.uncount(ticket)
    }
    this.#arrivals.delete(ticket)
    ticket.close()
    this.#admitWaiting()
  }

  /** Closes a connection's session, now or when its turn comes. The caller withdraws it by clearing the slot. */
  depart(slot: Slot<Departing>): void {
    const departures = this.#departures
    departures.push(slot)
    if (departures.waiting === 1) departures.start(this.#departuresMax(), (run) => run())
    if (departures.waiting > 0) this.#isSaturated = true
    this.#ticks.wake(TICK_MS)
  }

  /** Reports how long a login took that was not answered immediately, for example because it needed a hash. */
  loginTook(ms: number): void {
    this.#recordLocal('login', ms * LOGIN_WEIGHT)
  }

  /** Reports how long an admitted connection waited for a worker to take it. */
  handoffTook(ms: number): void {
    this.#recordLocal('handoff', ms)
  }

  /**
   * Reports that the TLS handshake of an admitted connection now waits for its client. Until then it has waited for the
   * broker. If that time counted as the client's, a node that is behind would admit more, and fall further behind.
   */
  handshakeStarted(ticket: Ticket): void {
    const nowMs = this.#options.clock.monotonic()
    this.#recordLocal('handshake', nowMs - ticket.sinceMs)
    ticket.phase = 'handshake'
    ticket.sinceMs = nowMs
  }

  health(): HealthReason[] {
    return this.#report.health(this.#state())
  }

  collect(sink: MetricSink): void {
    this.#report.collect(sink, this.#state())
  }

  /** Refuses all waiting connections, because the node is shutting down. Departures continue. */
  close(): void {
    this.#isClosed = true
    while (this.#queue.waiting > 0) this.#refuse(this.#queue.victim())
  }

  /** Resolves when no departure waits for its turn. Only one caller may wait. */
  departuresStarted(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#departures.waiting === 0) resolve()
      else this.#onDeparturesStarted = resolve
    })
  }

  stop(): void {
    this.#ticks.stop()
  }

  /** A queue on this node may not grow with the cluster, so this cancels the stretch by which `#tick` divides. */
  #recordLocal(name: string, ms: number): void {
    const { clock, delay } = this.#options
    delay.record(name, ms * delay.stretch, clock.monotonic())
  }

  #begin(ticket: Ticket): void {
    ticket.phase = 'connect'
    this.#queue.count(ticket)
    this.#arrivals.add(ticket)
  }

  #choosePreferred(): void {
    const waiting = this.#queue.resetPreferences()
    if (this.#preferred.isEmpty) return
    for (const { applicant } of waiting) applicant!.identify?.()
    for (const ticket of waiting.filter((each) => this.#takePass(each))) {
      if (!this.#preferred.isSharedAddress(ticket.lane!.name, ticket.applicant!.claim!)) this.#queue.prefer(ticket)
    }
  }

  #takePass({ applicant, lane }: Ticket): boolean {
    const { claim } = applicant!
    return claim !== undefined && this.#preferred.takePass(lane!.name, claim)
  }

  #admitWaiting(): void {
    const queue = this.#queue
    while (queue.waiting > 0 && queue.inProgress < this.#limit.value) {
      const nowMs = this.#options.clock.monotonic()
      const ticket = queue.take(nowMs)
      const waitedMs = nowMs - ticket.sinceMs
      ticket.sinceMs = nowMs
      this.#begin(ticket)
      this.#options.schedule(() => {
        const isThere = ticket.applicant?.onAdmitted(waitedMs) === true
        ticket.applicant = null
        if (isThere) this.#report.outcomes.admitted++
        else this.#report.outcomes.abandoned++
      })
    }
  }

  /** Waiting connections leave the last file descriptors free, so that another tenant's clients can still be accepted. */
  #isFull(): boolean {
    const { waiting, waitingBytes } = this.#queue
    if (waiting > WAITING_MAX || waitingBytes > heapCapacity(WAITING_BYTES_MAX)) return true
    return waiting > WAITING_MIN && this.#options.freeConnections(waiting) < WAITING_MIN / 4
  }

  #evict(): void {
    if (this.#isFull()) this.#refuse(this.#queue.victim())
    while (this.#queue.waitingBytes > heapCapacity(WAITING_BYTES_MAX)) this.#refuse(this.#queue.victim())
  }

  #refuse(ticket: Ticket): void {
    const applicant = ticket.applicant!
    this.#queue.remove(ticket)
    ticket.close()
    this.#report.outcomes.refused++
    applicant.onRefused()
  }

  #departuresMax(): number {
    return Math.ceil(this.#limit.value * (this.#queue.waiting > 0 ? DEPARTURE_SHARE : 1))
  }

  #tick(dueMs: number): number | null {
    const { clock, delay, schedule } = this.#options
    const queue = this.#queue
    const departures = this.#departures
    const nowMs = clock.monotonic()
    // The lateness of this timer is the delay of the event loop.
    const lateMs = Math.max(0, nowMs - dueMs)
    const stalled = this.#pollArrivals(nowMs)
    const finished = this.#finished + departures.collect()
    const { stretch } = delay
    const weight = (this.#limit.value > WEIGHTED_LIMIT_MIN ? REQUEST_WEIGHT : 1) / stretch
    const delayMs = Math.max(lateMs, delay.longestMs(nowMs) * weight)
    this.#limit.step({ delayMs, isSaturated: this.#isSaturated, finished, stalled, stretch }, nowMs)
    this.#finished = 0
    for (const ticket of queue.waitingSince(nowMs - WAIT_MS_MAX, EXPIRED_MAX)) {
      // A refused client ends its ticket, which may have admitted a later one of this list.
      if (ticket.phase === 'waiting') this.#refuse(ticket)
    }
    this.#admitWaiting()
    if (queue.waitingSince(nowMs - LIST_AFTER_MS, 1).length > 0) {
      this.#preferred.refresh(() => this.#choosePreferred())
    }
    departures.start(this.#departuresMax(), schedule)
    this.#isSaturated = queue.waiting + departures.waiting > 0
    if (this.#isSaturated && this.#limit.value > LIMIT_INITIAL) delay.keepBaselines(nowMs)
    if (departures.waiting === 0) this.#onDeparturesStarted()
    if (!this.#isClosed) this.#report.update(this.#state(), nowMs)
    if (this.#isSaturated || this.#arrivals.size + departures.inProgress > 0 || this.#report.isOverloaded) {
      return TICK_MS
    }
    this.#limit.reset()
    return null
  }

  /** Updates which arrivals count against the limit. Returns the number of those that have stalled. */
  #pollArrivals(nowMs: number): number {
    let stalled = 0
    for (const ticket of this.#arrivals) {
      const progress = ticket.poll(nowMs)
      if (progress !== 'pending' && ticket.lane !== null) this.#queue.uncount(ticket)
      else if (progress === 'pending' && ticket.lane === null) this.#queue.count(ticket)
      if (progress === 'pending' || progress === 'idle') continue
      this.#arrivals.delete(ticket)
      if (progress === 'stalled') stalled++
      else if (progress === 'slow-client') this.#finished++
      else ticket.close()
    }
    return stalled
  }

  #state(): AdmissionState {
    const { inProgress, waiting } = this.#queue
    const departuresWaiting = this.#departures.waiting
    return { limit: this.#limit.value, inProgress, waiting, departuresWaiting, delayMs: this.#limit.delayMs }
  }
}
