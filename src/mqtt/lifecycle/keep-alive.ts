import type { Slot, SlotList } from '../../base/slot-list.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Services } from '../services.ts'

/**
 * Minimum number of connections whose keep-alive is checked per event loop turn. Checking this many takes about 0.05
 * ms.
 */
const SLICE = 128
/**
 * The periodic check of all connections should take about this many ms. It is spread over many event loop turns, so
 * when the turns are slow, it checks more connections in each.
 */
const SWEEP_MS = 200

/** The part of a client's connection that the periodic sweep reads and checks. */
export interface SweptClient extends Pick<ClientInfo, 'traffic' | 'quota'> {
  readonly heldBytes: number
  readonly inFlight: number
  readonly deadlineMs: number
  /** The connection needs no check before this monotonic time. Any input or output resets it to 0. */
  readonly idleUntilMs: number
  /** Called when the connection buffers nothing and has nothing in flight. Sets {@link idleUntilMs} to its deadline. */
  markIdle(): void
  checkOutput(): void
  onDeadline(): void
}

export type SweepServices = Services<'clock' | 'defer'>

/**
 * Checks the deadlines of all connections and adds up their buffered bytes. The work is spread over several event loop
 * turns, because 15,000 clients would otherwise delay all messages by 5 ms (bench: `isolation`).
 *
 * A check reads a dozen objects that are not in the CPU cache, so idle connections are skipped until their deadline.
 */
export class ConnectionSweep {
  readonly #services: SweepServices
  readonly #rest: Iterator<Readonly<Slot<SweptClient>>>
  readonly #size: number
  readonly #round: number
  readonly #beganMs: number
  #seen = 0
  #heldBytes = 0

  /**
   * @param round numbers this periodic check of all connections, so that each check totals the tenants' memory use from
   * zero
   */
  constructor(connections: Pick<SlotList<SweptClient>, 'slots' | 'size'>, services: SweepServices, round: number) {
    this.#services = services
    this.#rest = connections.slots()
    this.#size = connections.size
    this.#round = round
    this.#beganMs = services.clock.monotonic()
  }

  /**
   * Checks the keep-alive of some connections now, and schedules the rest for later event loop turns.
   * @param done receives the total of bytes buffered for all clients; called synchronously if no connections are left
   * for later
   */
  run(done: (heldBytes: number) => void): void {
    const due = (this.#size * (this.#services.clock.monotonic() - this.#beganMs)) / SWEEP_MS
    const until = Math.min(this.#size, Math.max(this.#seen + SLICE, due))
    for (; this.#seen < until; this.#seen++) {
      const next = this.#rest.next()
      if (next.done) return done(this.#heldBytes)
      this.#check(next.value.item!)
    }
    if (this.#seen < this.#size) this.#services.defer(() => this.run(done))
    else done(this.#heldBytes)
  }

  #check(connection: SweptClient): void {
    // The tenant's memory total must be renewed even if all its connections are idle.
    if (this.#beganMs < connection.idleUntilMs) return connection.quota.addMemory(0, this.#round)
    connection.checkOutput()
    const { heldBytes, traffic, inFlight, quota } = connection
    this.#heldBytes += heldBytes
    traffic.countedBytes += heldBytes
    quota.addMemory(heldBytes, this.#round)
    traffic.countedInFlight += inFlight
    if (connection.deadlineMs <= this.#beganMs) connection.onDeadline()
    else if (heldBytes + inFlight === 0) connection.markIdle()
  }
}
