import type { Clock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Roster } from '../../base/slot-list.ts'
import { REASON } from '../codec/index.ts'
import type { AttachRefusal } from './attach.ts'
import type { Connection } from './connection.ts'

/** Connections that are to go to other nodes. */
export interface MoveOrder {
  /** At most so many are ended. */
  count: number
  /** It is enough as soon as no more than so many are left. */
  keep: number
  perSecond: number
  /** Where they should go. Those beyond the last count are not told where. */
  to: readonly { reference: string; count: number }[]
}

const TICK_MS = 100
/** While the node is emptied: between two looks for connections that were on their way in. */
const PASS_MS = 1_000
/** Connections that are looked at in one go: about 1 ms. */
const SLICE = 16_384

/**
 * Ends connections of this node, a few at a time, so that their clients come back at another one. MQTT 5 clients are told
 * why, and where to; others only lose their connection. A client whose will fires at once comes last, and none is asked
 * twice by one order, though it may have come back here.
 */
export class Mover {
  readonly #connections: Roster<Connection>
  readonly #clock: Clock
  readonly #hasPlace: (tenant: TenantId) => boolean
  #order: MoveOrder | null = null
  #beganMs = 0
  #candidates: Iterator<Connection | null> = [].values()
  #allowance = 0
  #stopTimer: () => void = () => {}
  #moved = 0
  /** Null: clients are taken. */
  #emptying: Pick<MoveOrder, 'perSecond' | 'to'> | null = null
  #refused = 0
  /** Since the process began. */
  movedTotal = 0

  /** @param hasPlace the tenant's clients are where they belong: only an emptied node sends them away */
  constructor(connections: Roster<Connection>, clock: Clock, hasPlace: (tenant: TenantId) => boolean) {
    this.#connections = connections
    this.#clock = clock
    this.#hasPlace = hasPlace
  }

  /** How many the order under way may still end, and how many it has ended. */
  get progress(): { left: number; moved: number } {
    return { left: this.#order === null ? 0 : this.#order.count - this.#moved, moved: this.#moved }
  }

  /** Instead of the order before, if there is one. A node that is emptied has its order. */
  begin(order: MoveOrder): void {
    if (this.#emptying === null) this.#begin(order)
  }

  stop(): void {
    if (this.#emptying === null) this.#end()
  }

  /** Sends all clients away and refuses those that come, until {@link reopen}. */
  empty(way: Pick<MoveOrder, 'perSecond' | 'to'>): void {
    this.#emptying = way
    this.#begin({ ...way, count: this.#connections.size, keep: 0 })
  }

  /** Clients are taken again, and nobody is sent away any more. */
  reopen(): void {
    this.#emptying = null
    this.#end()
  }

  /** Why no client is taken now; null: they are. */
  refusal(): AttachRefusal | null {
    if (this.#emptying === null) return null
    const { to } = this.#emptying
    const refusal = { reasonCode: REASON.USE_ANOTHER_SERVER, reason: 'The node is drained' }
    return to.length === 0 ? refusal : { ...refusal, serverReference: to[this.#refused++ % to.length]!.reference }
  }

  #begin(order: MoveOrder): void {
    this.#end()
    this.#order = order
    this.#beganMs = this.#clock.monotonic()
    this.#candidates = this.#inTurn()
    this.#moved = 0
    // The first goes at once, however low the rate.
    this.#allowance = 1
    this.#tick()
  }

  #end(): void {
    this.#order = null
    this.#stopTimer()
  }

  #endPass(): void {
    this.#end()
    const way = this.#emptying
    if (way !== null) this.#stopTimer = this.#clock.after(PASS_MS, () => this.empty(way))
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

  #move(connection: Connection, order: MoveOrder): void {
    const reference = referenceAt(order, this.#moved)
    this.#moved++
    this.movedTotal++
    const reason = this.#emptying === null ? 'Another node has fewer connections' : 'The node is drained'
    void connection.control.leave(REASON.USE_ANOTHER_SERVER, reason, reference)
  }

  /**
   * Those whose CONNECT was accepted before the order came: first who understands it, last who would be taken for dead.
   * Null: a pause is due.
   */
  *#inTurn(): Generator<Connection | null> {
    let seen = 0
    for (const willFires of [false, true]) {
      for (const understands of [true, false]) {
        for (const connection of this.#connections) {
          if (++seen % SLICE === 0) yield null
          const { session, control, tenant } = connection
          if (session.state !== 'open' || control.openedAtMs >= this.#beganMs) continue
          if (this.#emptying === null && this.#hasPlace(tenant)) continue
          if ((control.willDelaySeconds === 0) !== willFires) continue
          if ((session.agreement!.version === 5) === understands) yield connection
        }
      }
    }
  }
}

/** Of the connection that is the `index`th to go. */
function referenceAt({ to }: MoveOrder, index: number): string | undefined {
  let before = 0
  for (const { reference, count } of to) {
    before += count
    if (index < before) return reference
  }
  return undefined
}
