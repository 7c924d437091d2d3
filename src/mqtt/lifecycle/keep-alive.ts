import type { Slot, SlotList } from '../../base/slot-list.ts'
import type { Connection } from '../connection/connection.ts'
import type { BrokerContext } from '../services.ts'

/** Minimum connections checked per event loop turn, which takes about 0.05 ms. */
const SLICE = 128
/** Target duration of a sweep. When turns are long, slices grow to meet it. */
const SWEEP_MS = 200

/**
 * One pass over all connections that checks deadlines and adds up buffered bytes. It runs in slices and yields to the
 * event loop between them: in a single step, 15,000 idle clients would delay all messages by 5 ms (bench: `isolation`).
 */
export class ConnectionSweep {
  readonly #front: BrokerContext
  readonly #rest: Iterator<Readonly<Slot<Connection>>>
  readonly #size: number
  readonly #round: number
  readonly #beganMs: number
  #seen = 0
  #heldBytes = 0

  /** @param round must differ for each sweep */
  constructor(connections: SlotList<Connection>, front: BrokerContext, round: number) {
    this.#front = front
    this.#rest = connections.slots()
    this.#size = connections.size
    this.#round = round
    this.#beganMs = front.clock.monotonic()
  }

  /** @param done receives the total of buffered bytes; called synchronously if one slice covers all connections */
  run(done: (heldBytes: number) => void): void {
    const due = (this.#size * (this.#front.clock.monotonic() - this.#beganMs)) / SWEEP_MS
    const until = Math.min(this.#size, Math.max(this.#seen + SLICE, due))
    for (; this.#seen < until; this.#seen++) {
      const next = this.#rest.next()
      if (next.done) return done(this.#heldBytes)
      this.#check(next.value.item!)
    }
    if (this.#seen < this.#size) this.#front.defer(() => this.run(done))
    else done(this.#heldBytes)
  }

  #check(connection: Connection): void {
    if (connection.output.unsentBytes > 0) connection.drained()
    connection.noteUnsent()
    const { heldBytes, traffic, outbound, use } = connection
    this.#heldBytes += heldBytes
    traffic.countedBytes += heldBytes
    use.addMemory(heldBytes, this.#round)
    if (outbound !== null) traffic.countedInFlight += outbound.inFlight
    if (connection.deadlineMs <= this.#beganMs) connection.control.step({ type: 'tick' })
  }
}
