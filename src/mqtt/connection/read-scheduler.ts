import { TenantFairQueue } from '../../base/fair-queue.ts'

/**
 * A new connection is handled immediately only if the current turn is younger than this, which is less than a CONNECT
 * takes.
 */
const FRESH_MS = 0.1
/**
 * Queued new connections get this fraction of the time that other work took in the turn, and at least one of them
 * always runs. A connection burst therefore lengthens turns only proportionally, and is spread over many turns.
 */
const OPENING_SHARE = 0.25
const OPENING_MS_MAX = 1

/**
 * Limits the time spent parsing in one event loop turn, so that a flood on some sockets cannot delay timers, other
 * clients or cluster traffic. A connection that finds the budget used up pauses and resumes in a later turn. Tenants
 * are served round robin, and each tenant's connections in FIFO order, so a tenant gains no time by flooding on more
 * connections.
 *
 * Connections that are still connecting wait in a separate queue, so messages never wait behind them.
 */
export class ReadScheduler {
  readonly #limitMs: number
  readonly #monotonic: () => number
  readonly #defer: (callback: () => void) => void
  #startMs = 0
  /** When the last queued new connection finished its step. */
  #openedAtMs = 0
  #running = false
  readonly #waiting = new TenantFairQueue<Resumable>()
  readonly #opening = new TenantFairQueue<Resumable>()
  readonly #onTurn = () => this.#next()
  /** Number of times a connection was deferred. */
  deferrals = 0

  constructor(limitMs: number, monotonic: () => number, defer: (callback: () => void) => void) {
    this.#limitMs = limitMs
    this.#monotonic = monotonic
    this.#defer = defer
  }

  /** Called when input arrives. The first call in a turn starts the turn's clock. */
  begin(): void {
    if (this.#running) return
    this.#running = true
    this.#startMs = this.#monotonic()
    this.#defer(this.#onTurn)
  }

  /** True if the turn's time budget is used up. Called every few dozen packets. */
  exhausted(nowMs = this.#monotonic()): boolean {
    return nowMs - this.#startMs > this.#limitMs
  }

  /** True if open connections are already waiting, so new input must queue behind them. */
  get congested(): boolean {
    return this.#waiting.count > 0
  }

  /** True if a connection that is still connecting has to wait for a later turn. */
  crowded(nowMs = this.#monotonic()): boolean {
    return this.#opening.count > 0 || nowMs - this.#startMs > FRESH_MS
  }

  /** Resumes `connection` in a later turn. */
  later(connection: Resumable): void {
    this.begin()
    this.deferrals++
    const lane = connection.isConnecting === true ? this.#opening : this.#waiting
    lane.push(connection)
  }

  /** Calls `accept` for a new socket, now or in a later turn. */
  open(accept: () => void): void {
    this.begin()
    if (this.crowded()) this.later({ tenant: '', isConnecting: true, resume: accept })
    else accept()
  }

  #next(): void {
    this.#running = false
    if (this.#waiting.count + this.#opening.count === 0) return
    const sinceMs = Math.max(this.#startMs, this.#openedAtMs)
    this.begin()
    // A connection that is deferred again goes to the back of the queue.
    for (let left = this.#waiting.count; left > 0 && !this.exhausted(); left--) this.#waiting.take().resume()
    if (this.#opening.count > 0) this.#openSome(sinceMs)
  }

  #openSome(sinceMs: number): void {
    const nowMs = this.#monotonic()
    const untilMs = nowMs + Math.min(OPENING_MS_MAX, (nowMs - sinceMs) * OPENING_SHARE)
    while (this.#opening.count > 0) {
      const next = this.#opening.take()
      next.resume()
      this.#openedAtMs = this.#monotonic()
      if (next.alone === true || this.#openedAtMs > untilMs) return
    }
  }
}

export interface Resumable {
  /** Empty until the client has authenticated. */
  readonly tenant: string
  /** True while the connection is still connecting. */
  readonly isConnecting?: boolean
  /**
   * Set if `resume` continues in promise callbacks, whose time cannot be measured. No further new connection runs in
   * that turn.
   */
  readonly alone?: true
  resume(): void
}
