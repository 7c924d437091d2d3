/**
 * Takes the main process out of the path of new connections while many arrive.
 *
 * Normally the main process accepts each connection and passes it to the least loaded worker. That is exact, but costs
 * more CPU than serving a short connection. In a burst, the workers therefore accept from the listening socket themselves:
 *
 *     main                                        worker
 *       |-- credit, handle of the socket --------->|  accepts one connection per credit
 *       |<- accepted, released --------------------|  when half of the credit is used, and with each poll
 *       |-- credit ------------------------------->|  closes the handle if it runs out
 *       |-- recall ------------------------------->|
 *       |<- unused credit -------------------------|  the main process accepts again
 *
 * Credit is reserved from the node's limits on the number and rate of connections, so the workers cannot exceed them. It
 * also spreads the connections: a worker gets credit only up to a window above the least loaded worker. Close to a
 * limit, the credit is recalled, because only the main process refuses connections.
 */
import type { AcceptUpdate, ServerHandle, SharedListener } from '../../mqtt/index.ts'

/** The workers take over at this many connections within one period, and return the socket below half of that. */
export const BURST_MIN = 100
/** The length of that period in polls (1 s). */
export const PERIOD_POLLS = 4
/** How many connections a worker may have more than the least loaded one. It grows with that worker's connections. */
export const WINDOW_MIN = 64
const WINDOW_MAX = 256
const WINDOW_SHARE = 1 / 32
/** Less credit than this is not worth a message. */
const GRANT_MIN = 8

/** A worker, as far as credit is concerned. */
export interface CreditHolder {
  /** Its open connections on all listeners. */
  readonly load: number
  /** How many more connections its open file limit allows, beyond its load and its credit on all listeners. */
  readonly capacity: number
  readonly isResponsive: boolean
  creditOf(listener: SharedListener): number
  grant(listener: SharedListener, credit: number, handle: ServerHandle | undefined): void
  recall(listener: SharedListener): void
  /** Requests a duplicate of the listening socket, which the worker sends back. */
  duplicate(listener: SharedListener): void
}

export interface CreditHolders {
  all(): readonly CreditHolder[]
  /** The workers that may get new connections now. */
  eligible(): readonly CreditHolder[]
}

/** Decides which processes accept the connections of one listener, and gives the workers their credit. */
export class AcceptCredit {
  readonly listener: SharedListener
  readonly #holders: CreditHolders
  #acceptor: 'main' | 'workers' | 'recalling' = 'main'
  /** The connections that were accepted in the current period. */
  #accepted = 0
  #polls = 0
  /** Set by {@link end}. */
  #onEnded: (() => void) | null = null
  /** The workers that are known to have a handle of the socket, or to get one with a message in flight. */
  readonly #hasHandle = new WeakSet<CreditHolder>()

  constructor(listener: SharedListener, holders: CreditHolders) {
    this.listener = listener
    this.#holders = holders
  }

  /** Called for each connection that the main process has accepted. */
  dispatched(): void {
    if (++this.#accepted < BURST_MIN || this.#acceptor !== 'main' || !this.listener.socket.canPause) return
    const workers = this.#holders.eligible().length
    if (workers === 0 || this.#onEnded !== null || this.listener.capacity() < workers * WINDOW_MIN) return
    this.#acceptor = 'workers'
    this.listener.socket.pause()
    this.review()
  }

  /** Called when a worker's update has been applied to its load and credit. */
  updated(holder: CreditHolder, { accepted, wantsHandle }: AcceptUpdate): void {
    this.#accepted += accepted
    if (wantsHandle) this.#hasHandle.delete(holder)
    this.review()
  }

  poll(): void {
    const eligible = this.#holders.eligible()
    if (this.#acceptor === 'main' && this.#onEnded === null && !this.listener.socket.canPause) {
      eligible.find(({ isResponsive }) => isResponsive)?.duplicate(this.listener)
    }
    if (++this.#polls % PERIOD_POLLS === 0) {
      if (this.#accepted < BURST_MIN / 2) this.recall()
      this.#accepted = 0
    }
    this.review()
  }

  /** Makes the main process accept again, as soon as the workers have returned their credit. */
  recall(): void {
    if (this.#acceptor !== 'workers') return
    this.#acceptor = 'recalling'
    this.#accepted = 0
    for (const holder of this.#holders.all()) holder.recall(this.listener)
    this.review()
  }

  /**
   * Recalls all credit for good. Resolves when no worker has any, and so none has a handle of the socket. A stalled worker
   * keeps the port open, so the main process accepts until then.
   */
  end(): Promise<void> {
    return new Promise((resolve) => {
      this.#onEnded = resolve
      this.recall()
      this.review()
    })
  }

  /** Grants or recalls credit after anything has changed. */
  review(): void {
    if (this.#acceptor === 'workers') return this.#grant()
    if (this.#acceptor === 'main' && this.#onEnded === null) return
    const holders = this.#holders.all().filter((holder) => holder.creditOf(this.listener) > 0)
    if (holders.length === 0) this.#onEnded?.()
    // Credit counts towards the limits, so the main process would refuse connections too early while any is left.
    if (this.#acceptor === 'main' || holders.some(({ isResponsive }) => isResponsive)) return
    this.#acceptor = 'main'
    this.listener.socket.resume()
  }

  #grant(): void {
    const { listener } = this
    const eligible = this.#holders
      .eligible()
      .filter((holder) => holder.isResponsive && holder.capacity + holder.creditOf(listener) >= GRANT_MIN)
    // Half of the capacity stays free for the other listeners.
    const share = Math.floor(listener.capacity() / (2 * eligible.length))
    if (eligible.length === 0 || share < GRANT_MIN) return this.recall()
    const least = Math.min(...eligible.map(({ load }) => load))
    const level = least + Math.min(WINDOW_MAX, WINDOW_MIN + Math.floor(least * WINDOW_SHARE))
    for (const holder of this.#holders.all()) if (!eligible.includes(holder)) holder.recall(listener)
    for (const holder of eligible) {
      const held = holder.creditOf(listener)
      const wanted = Math.min(level - holder.load - held, share, holder.capacity)
      const credit = wanted >= Math.max(GRANT_MIN, held / 2) ? wanted : 0
      const needsHandle = held + credit > 0 && !this.#hasHandle.has(holder)
      if (needsHandle) this.#hasHandle.add(holder)
      if (credit > 0 || needsHandle) holder.grant(listener, credit, needsHandle ? listener.socket.handle : undefined)
    }
  }
}
