import type { Clock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { SlotList } from '../../base/slot-list.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { AttachRefusal } from './attach.ts'

/** A request to redirect connections to other nodes. */
export interface RedirectRequest {
  /** Maximum number of connections to close. */
  count: number
  /** Stop early when only this many connections are left. */
  keep: number
  perSecond: number
  /** Target servers and how many clients each should get. Clients beyond the total get no server reference. */
  to: readonly { reference: string; count: number }[]
}

const TICK_MS = 100
/** Interval between passes while draining, to catch connections that were still connecting. */
const PASS_MS = 1_000
/** Connections scanned per tick, which takes about 1 ms. */
const SLICE = 16_384

/**
 * Closes connections at a limited rate, so that their clients reconnect to another node. MQTT 5 clients get a reason
 * code and a server reference; MQTT 3.x clients are just disconnected. Clients whose will has no delay go last. One
 * request never disconnects a client twice, even if it reconnects to this node.
 */
export class Redirector {
  readonly #connections: SlotList<Connection>
  readonly #clock: Clock
  readonly #hasPlace: (tenant: TenantId) => boolean
  #order: RedirectRequest | null = null
  #beganMs = 0
  #candidates: Iterator<Connection | null> = [].values()
  #allowance = 0
  #stopTimer: () => void = () => {}
  #moved = 0
  /** Set while the node is draining, and null otherwise. */
  #draining: Pick<RedirectRequest, 'perSecond' | 'to'> | null = null
  #refused = 0
  /** Connections redirected since the process started. */
  movedTotal = 0

  /**
   * @param hasPlace true if the balancer plugin places this tenant's clients itself; they are then redirected only by a
   * drain
   */
  constructor(connections: SlotList<Connection>, clock: Clock, hasPlace: (tenant: TenantId) => boolean) {
    this.#connections = connections
    this.#clock = clock
    this.#hasPlace = hasPlace
  }

  /** How many connections the current request may still close, and how many it has closed. */
  get progress(): { left: number; moved: number } {
    return { left: this.#order === null ? 0 : this.#order.count - this.#moved, moved: this.#moved }
  }

  /** Starts a request, replacing the current one. Ignored while the node is draining. */
  begin(order: RedirectRequest): void {
    if (this.#draining === null) this.#begin(order)
  }

  stop(): void {
    if (this.#draining === null) this.#end()
  }

  /** Drains the node: redirects all clients and refuses new ones until {@link reopen}. */
  drain(drain: Pick<RedirectRequest, 'perSecond' | 'to'>): void {
    this.#draining = drain
    this.#begin({ ...drain, count: this.#connections.size, keep: 0 })
  }

  /** Stops redirecting and accepts clients again. */
  reopen(): void {
    this.#draining = null
    this.#end()
  }

  /** Returns the refusal for new clients while the node is draining, and null otherwise. */
  refusal(): AttachRefusal | null {
    if (this.#draining === null) return null
    const { to } = this.#draining
    const refusal = { reasonCode: REASON.USE_ANOTHER_SERVER, reason: 'The node is draining' }
    return to.length === 0 ? refusal : { ...refusal, serverReference: to[this.#refused++ % to.length]!.reference }
  }

  #begin(order: RedirectRequest): void {
    this.#end()
    this.#order = order
    this.#beganMs = this.#clock.monotonic()
    this.#candidates = this.#candidatesInOrder()
    this.#moved = 0
    // The first connection is closed immediately, however low the rate.
    this.#allowance = 1
    this.#tick()
  }

  #end(): void {
    this.#order = null
    this.#stopTimer()
  }

  #endPass(): void {
    this.#end()
    const drain = this.#draining
    if (drain !== null) this.#stopTimer = this.#clock.after(PASS_MS, () => this.drain(drain))
  }

  #tick(): void {
    const order = this.#order!
    while (this.#allowance >= 1) {
      const next = this.#connections.size <= order.keep || this.#moved >= order.count ? null : this.#candidates.next()
      if (next === null || next.done) return this.#endPass()
      if (next.value === null) break
      this.#allowance--
      this.#move(next.value, order)
    }
    this.#allowance += (order.perSecond * TICK_MS) / 1_000
    this.#stopTimer = this.#clock.after(TICK_MS, () => this.#tick())
  }

  #move(connection: Connection, order: RedirectRequest): void {
    const reference = referenceAt(order, this.#moved)
    this.#moved++
    this.movedTotal++
    const reason = this.#draining === null ? 'Rebalancing connections between nodes' : 'The node is draining'
    void connection.control.leave(REASON.USE_ANOTHER_SERVER, reason, reference)
  }

  /**
   * Yields the connections that were accepted before the request began. Clients with an immediate will come last, and
   * within each class MQTT 5 clients come first. Yields null when the scan should pause until the next tick.
   */
  *#candidatesInOrder(): Generator<Connection | null> {
    let seen = 0
    for (const willFires of [false, true]) {
      for (const isVersion5 of [true, false]) {
        for (const connection of this.#connections) {
          if (++seen % SLICE === 0) yield null
          const { session, control, tenant } = connection
          if (session.state !== 'open' || control.openedAtMs >= this.#beganMs) continue
          if (this.#draining === null && this.#hasPlace(tenant)) continue
          if ((control.willDelaySeconds === 0) !== willFires) continue
          if ((session.agreement!.version === 5) === isVersion5) yield connection
        }
      }
    }
  }
}

/** Returns the server reference for the `index`th redirected connection. */
function referenceAt({ to }: RedirectRequest, index: number): string | undefined {
  let before = 0
  for (const { reference, count } of to) {
    before += count
    if (index < before) return reference
  }
  return undefined
}
