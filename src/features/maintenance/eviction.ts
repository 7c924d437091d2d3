import type { ClientEviction } from '../../kv/controller/slow-nodes.ts'
import type { DepartureControl } from './departure.ts'

export interface EvictionOptions {
  departure: DepartureControl
  connections(): number
  /** Returns the Server References of the nodes that accept clients. */
  references(): readonly string[]
  /** Advertises to the other nodes whether this node takes no new work. */
  announce(draining: boolean): void
  /** Whether an operator or a shutdown drains this node. That drain outlasts the eviction. */
  isDraining(): boolean
  /** The lowest number of clients to disconnect per second. */
  perSecond: number
}

/** After the notice, all clients leave within this time, because the other nodes keep waiting for this one until then. */
const EVICTION_SECONDS = 3

/** Moves the clients of a slow node to other nodes, in the same way as a drain. */
export class Eviction implements ClientEviction {
  readonly #options: EvictionOptions

  constructor(options: EvictionOptions) {
    this.#options = options
  }

  /** The number of connections cannot tell this, because it includes those that are being refused. */
  get hasClients(): boolean {
    const { isInNotice, progress } = this.#options.departure
    return isInNotice || progress.left > 0
  }

  begin(): void {
    const { departure, connections, references, announce, perSecond } = this.#options
    const targets = references()
    const count = Math.max(1, Math.ceil(connections() / targets.length))
    announce(true)
    departure.drain({
      perSecond: Math.max(perSecond, Math.ceil(connections() / EVICTION_SECONDS)),
      to: targets.map((reference) => ({ reference, count })),
      isSlow: true,
    })
  }

  end(): void {
    const { departure, announce, isDraining } = this.#options
    if (isDraining()) return
    void departure.reopen()
    announce(false)
  }
}
