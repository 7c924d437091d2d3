import type { Roster, Slot } from '../../base/slot-list.ts'
import type { Connection } from './connection.ts'
import type { FrontEnd } from './context.ts'

/** Connections that are looked at between two turns of a quiet event loop: about 0.05 ms. */
const SLICE = 128
/** Where turns are long, slices grow so that a sweep takes no longer than this. */
const SWEEP_MS = 200

/**
 * One look at each connection: whether its time is over, and what it holds. In slices, with the event loop's turn in between: in
 * one go, 15,000 idle clients of one tenant hold all others' messages up for 5 ms (bench: `isolation`).
 */
export class Sweep {
  readonly #front: FrontEnd
  readonly #rest: Iterator<Readonly<Slot<Connection>>>
  readonly #size: number
  readonly #round: number
  readonly #beganMs: number
  #seen = 0
  #heldBytes = 0

  /** @param round another one for each sweep */
  constructor(connections: Roster<Connection>, front: FrontEnd, round: number) {
    this.#front = front
    this.#rest = connections.slots()
    this.#size = connections.size
    this.#round = round
    this.#beganMs = front.clock.monotonic()
  }

  /** @param done told the bytes that all hold; at once where they are few */
  run(done: (heldBytes: number) => void): void {
    const due = (this.#size * (this.#front.clock.monotonic() - this.#beganMs)) / SWEEP_MS
    const until = Math.min(this.#size, Math.max(this.#seen + SLICE, due))
    for (; this.#seen < until; this.#seen++) {
      const next = this.#rest.next()
      if (next.done) return done(this.#heldBytes)
      this.#look(next.value.item!)
    }
    if (this.#seen < this.#size) this.#front.defer(() => this.run(done))
    else done(this.#heldBytes)
  }

  #look(connection: Connection): void {
    if (connection.output.unsentBytes > 0) connection.drained()
    connection.noteUnsent()
    const { heldBytes, traffic, outbound, use } = connection
    this.#heldBytes += heldBytes
    traffic.countedBytes += heldBytes
    use.addMemory(heldBytes, this.#round)
    if (outbound !== null) traffic.countedInFlight += outbound.inFlight
    if (connection.deadlineMs <= this.#beganMs) connection.control.end({ type: 'tick' })
  }
}
