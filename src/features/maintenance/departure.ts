import type { Clock } from '../../base/time/clock.ts'
import type { DrainOrder, RedirectControl } from '../../mqtt/index.ts'

export interface DepartureOptions {
  redirector: Pick<RedirectControl, 'progress' | 'drain' | 'reopen'>
  /** Opens or closes the ports of the MQTT listeners. */
  listen(isListening: boolean): Promise<unknown>
  /** How long the node serves as before, so that load balancers notice that it is not ready. */
  noticeMs: number
  clock: Pick<Clock, 'after'>
}

/** The part of a {@link Departure} that a drain and an eviction use. */
export type DepartureControl = Pick<Departure, 'isInNotice' | 'progress' | 'drain' | 'reopen'>

/**
 * Takes the clients off a node that has just become not ready. A client that is refused with a CONNACK often stops
 * reconnecting, while one that cannot open a connection tries again. So the node leaves in three steps:
 *
 * 1. It serves as before, until the load balancers have noticed.
 * 2. It closes its MQTT ports, unless it can redirect new clients to another address.
 * 3. It disconnects its clients at a limited rate.
 */
export class Departure {
  readonly #options: DepartureOptions
  #order: DrainOrder | null = null
  #cancelNotice: (() => void) | null = null

  constructor(options: DepartureOptions) {
    this.#options = options
  }

  /** True during the first step. */
  get isInNotice(): boolean {
    return this.#cancelNotice !== null
  }

  get progress(): RedirectControl['progress'] {
    return this.#options.redirector.progress
  }

  /** Begins to leave. A further call replaces the order, and does not repeat the first step. */
  drain(order: DrainOrder): void {
    const { clock, noticeMs } = this.#options
    if (this.#order === null && noticeMs > 0) this.#cancelNotice = clock.after(noticeMs, () => this.#leave())
    this.#order = order
    if (!this.isInNotice) this.#leave()
  }

  /** Resolves when the ports are open again. */
  async reopen(): Promise<void> {
    this.stop()
    this.#options.redirector.reopen()
    await this.#options.listen(true)
  }

  /** Takes no further step. */
  stop(): void {
    this.#cancelNotice?.()
    this.#cancelNotice = this.#order = null
  }

  #leave(): void {
    const order = this.#order!
    this.#cancelNotice = null
    void this.#options.listen(order.to.length > 0)
    this.#options.redirector.drain(order)
  }
}
