import type { Slot, SlotList } from '../../base/collections/slot-list.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { SessionMemory } from './session-memory.ts'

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

export type SweepDependencies = Dependencies<'clock' | 'scheduler'>

/**
 * Checks the deadlines of all connections and adds up what each tenant's hold. It runs as background work,
 * because 15,000 clients would otherwise delay all messages by 5 ms (bench: `isolation`).
 *
 * A check reads a dozen objects that are not in the CPU cache, so idle connections are skipped until their deadline.
 */
export class ConnectionSweep {
  readonly #deps: SweepDependencies
  readonly #rest: Iterator<Readonly<Slot<SweptClient>>>
  readonly #memory: SessionMemory
  readonly #beganMs: number
  /** Counts down from the initial number of connections, so that new ones cannot keep the sweep from ending. */
  #left: number

  /** @param atMs the time against which deadlines are checked */
  constructor(
    connections: Pick<SlotList<SweptClient>, 'slots' | 'size'>,
    deps: SweepDependencies,
    memory: SessionMemory,
    atMs = deps.clock.monotonic(),
  ) {
    this.#deps = deps
    this.#rest = connections.slots()
    this.#left = connections.size
    this.#memory = memory
    this.#beganMs = atMs
  }

  /**
   * Checks the keep-alive of some connections now, and schedules the rest for later event loop turns.
   * @param done called synchronously if no connections are left for later
   */
  run(done: () => void): void {
    const { clock, scheduler } = this.#deps
    const untilMs = clock.monotonic() + scheduler.backgroundMs
    while (this.#left-- > 0) {
      const next = this.#rest.next()
      if (next.done) break
      this.#check(next.value.item!)
      if (clock.monotonic() > untilMs)
        return scheduler.add('background', { tenant: '\0sweep', resume: () => this.run(done) })
    }
    this.#memory.endSweep()
    done()
  }

  #check(connection: SweptClient): void {
    if (this.#beganMs < connection.idleUntilMs) return
    connection.checkOutput()
    const { heldBytes, traffic, inFlight, quota } = connection
    traffic.countHeld(heldBytes, inFlight)
    this.#memory.add(quota, heldBytes)
    if (connection.deadlineMs <= this.#beganMs) connection.onDeadline()
    else if (heldBytes + inFlight === 0) connection.markIdle()
  }
}
