import { ByTenant } from '../../base/fair-queue.ts'

/** A connection is opened as it comes where the turn is younger than this: less than opening one takes. */
const FRESH_MS = 0.1
/**
 * The others get this share of the time that all else took in the turn, and one of them always its chance. So a storm of connects
 * makes a turn longer in proportion, however short it is, and goes on for many turns.
 */
const OPENING_SHARE = 0.25
const OPENING_MS_MAX = 1

/**
 * How long one turn of the event loop may parse: a flood on some sockets must not keep timers, other clients or the
 * cluster waiting. Connections that find the turn used up stop reading and go on in later turns: tenant after tenant, of
 * each the one that waits longest. So a tenant gets as much of the time as any other, however many connections it floods.
 *
 * Those that are not open yet wait by themselves: messages never stand behind them.
 */
export class Turn {
  readonly #limitMs: number
  readonly #monotonic: () => number
  readonly #defer: (callback: () => void) => void
  #startMs = 0
  /** When the last of those that waited to be opened had had its chance. */
  #openedAtMs = 0
  #running = false
  readonly #waiting = new ByTenant<Resumable>()
  readonly #opening = new ByTenant<Resumable>()
  readonly #onTurn = () => this.#next()
  /** Times a connection had to wait. */
  deferrals = 0

  constructor(limitMs: number, monotonic: () => number, defer: (callback: () => void) => void) {
    this.#limitMs = limitMs
    this.#monotonic = monotonic
    this.#defer = defer
  }

  /** Called when input arrives: the first call of a turn starts its clock. */
  begin(): void {
    if (this.#running) return
    this.#running = true
    this.#startMs = this.#monotonic()
    this.#defer(this.#onTurn)
  }

  /** True where no time is left. Asked every few dozen packets. */
  exhausted(nowMs = this.#monotonic()): boolean {
    return nowMs - this.#startMs > this.#limitMs
  }

  /** True where open connections wait already: newcomers queue up behind them. */
  get congested(): boolean {
    return this.#waiting.count > 0
  }

  /** True where a connection that is not open yet has to wait. */
  crowded(nowMs = this.#monotonic()): boolean {
    return this.#opening.count > 0 || nowMs - this.#startMs > FRESH_MS
  }

  /** Goes on with `connection` in a later turn. */
  later(connection: Resumable): void {
    this.begin()
    this.deferrals++
    const lane = connection.opens === true ? this.#opening : this.#waiting
    lane.push(connection)
  }

  /** Opens a connection now, or in a later turn. */
  open(accept: () => void): void {
    this.begin()
    if (this.crowded()) this.later({ tenant: '', opens: true, resume: accept })
    else accept()
  }

  #next(): void {
    this.#running = false
    if (this.#waiting.count + this.#opening.count === 0) return
    const sinceMs = Math.max(this.#startMs, this.#openedAtMs)
    this.begin()
    // Those that stop again stand behind those that had no chance yet.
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
  /** Empty as long as nobody knows it. */
  readonly tenant: string
  /** It is not open yet. */
  readonly opens?: boolean
  /** What it does comes behind `resume`, in promises: the turn ends with it. */
  readonly alone?: true
  resume(): void
}
