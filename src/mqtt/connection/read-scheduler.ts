import { TenantFairQueue } from '../../base/fair-queue.ts'
import { Fifo } from '../../base/fifo.ts'

/**
 * A new connection is handled immediately only within this many ms of the start of an event loop turn, and is queued
 * otherwise. Processing one CONNECT takes longer than this, so at most one per turn bypasses the queue.
 */
const FRESH_MS = 0.1
/**
 * Limits the time that one event loop turn spends on new connections to this fraction of the time spent on other work.
 * This spreads a burst of connections over many turns. Each turn still handles at least one new connection.
 */
const OPENING_SHARE = 0.25
const OPENING_MS_MAX = 10

/**
 * Limits the time spent parsing MQTT packets in one event loop turn, so that a flood on some sockets cannot delay
 * timers, other clients or cluster traffic. Once the time is used up, connections with input pause until a later turn.
 * They resume round robin by tenant, and in FIFO order within a tenant, so a tenant gains no time by flooding on more
 * connections.
 *
 * Clients that have not completed their CONNECT wait in a separate queue, so that connected clients never wait behind
 * them. Among those, the ones that admission control has admitted go first.
 */
export class ReadScheduler {
  readonly #limitMs: number
  readonly #monotonic: () => number
  readonly #defer: (callback: () => void) => void
  #startMs = 0
  /** The monotonic time at which the scheduler last finished processing a queued new connection. */
  #openedAtMs = 0
  #running = false
  #isOverrun = false
  readonly #waiting = new TenantFairQueue<Resumable>()
  readonly #opening = new TenantFairQueue<Resumable>()
  readonly #admitted = new Fifo<() => void>()
  readonly #onTurn = () => this.#next()
  /** Number of times that reading from a connection was postponed to a later event loop turn. */
  deferrals = 0

  constructor(limitMs: number, monotonic: () => number, defer: (callback: () => void) => void) {
    this.#limitMs = limitMs
    this.#monotonic = monotonic
    this.#defer = defer
  }

  /**
   * Called when input arrives on a socket. The first call in an event loop turn starts measuring that turn's parsing
   * time.
   */
  begin(): void {
    if (this.#running) return
    this.#running = true
    this.#startMs = this.#monotonic()
    this.#defer(this.#onTurn)
  }

  /** True if the parsing time allowed for the current event loop turn is used up. Called every few dozen packets. */
  exhausted(nowMs = this.#monotonic()): boolean {
    return nowMs - this.#startMs > this.#limitMs
  }

  /** True if new input must wait for a later turn, usually because established connections are already waiting. */
  get congested(): boolean {
    return this.#waiting.count > 0 || this.#isOverrun
  }

  /**
   * Called after a DISCONNECT. A connection yields only if it has more input, and libuv reads up to 49,000 sockets in one
   * turn. Without this check, a fleet that disconnects together would delay the node's lease renewals by seconds.
   */
  checkOverrun(): void {
    this.#isOverrun = this.exhausted()
  }

  /**
   * True if handling a new client's CONNECT must be postponed to a later event loop turn, because other new clients are
   * already waiting or this turn is already busy.
   */
  mustDeferConnect(nowMs = this.#monotonic()): boolean {
    return this.#opening.count > 0 || nowMs - this.#startMs > FRESH_MS
  }

  /** Queues a paused connection, so that it resumes parsing in a later event loop turn. */
  later(connection: Resumable): void {
    this.begin()
    this.deferrals++
    const lane = connection.isConnecting === true ? this.#opening : this.#waiting
    lane.push(connection)
  }

  /** Calls `accept` for a new socket, immediately or in a later event loop turn if the current one is busy. */
  open(accept: () => void): void {
    this.begin()
    if (this.mustDeferConnect()) this.later({ tenant: '', isConnecting: true, resume: accept })
    else accept()
  }

  /** Runs the start of an admitted arrival or departure in a later event loop turn, ahead of other new connections. */
  admit(start: () => void): void {
    this.begin()
    this.#admitted.push(start)
  }

  #next(): void {
    this.#running = this.#isOverrun = false
    if (this.#waiting.count + this.#opening.count + this.#admitted.length === 0) return
    const sinceMs = Math.max(this.#startMs, this.#openedAtMs)
    this.begin()
    // Resume the paused connections in order. One that runs out of parsing time again moves to the back of the queue.
    for (let left = this.#waiting.count; left > 0 && !this.exhausted(); left--) this.#waiting.take().resume()
    if (this.#opening.count + this.#admitted.length > 0) this.#openSome(sinceMs)
  }

  #openSome(sinceMs: number): void {
    const nowMs = this.#monotonic()
    const untilMs = nowMs + Math.min(OPENING_MS_MAX, (nowMs - sinceMs) * OPENING_SHARE)
    while (this.#admitted.length > 0) {
      this.#admitted.shift()!()
      this.#openedAtMs = this.#monotonic()
      if (this.#openedAtMs > untilMs) break
    }
    while (this.#opening.count > 0) {
      const next = this.#opening.take()
      next.resume()
      this.#openedAtMs = this.#monotonic()
      if (next.continuesAsync === true || this.#openedAtMs > untilMs) return
    }
  }
}

export interface Resumable {
  /** The tenant of the connection. Empty until the client has authenticated. */
  readonly tenant: string
  /** True until the connection's CONNECT has been accepted. */
  readonly isConnecting?: boolean
  /**
   * True if `resume` starts work that continues asynchronously. The scheduler cannot measure how long that work takes.
   * To stay within its time limit, it then handles no more new connections in this event loop turn.
   */
  readonly continuesAsync?: true
  resume(): void
}
