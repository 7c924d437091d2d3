import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logging.ts'
import type { InboxRanges } from '../feed/types.ts'
import type { Incarnations, LeasePorts } from './contract.ts'
import { InboxLeaseGrantor } from './lease-grantor.ts'
import { InboxLeaseHolder } from './lease-holder.ts'

export interface NodeLeasesOptions {
  /** The id of this node. */
  node: string
  incarnations: Incarnations
  clock: Clock
  defer: (callback: () => void) => void
  log: Logger
  ports: LeasePorts
  nodeGone: (node: string, incarnation: number) => Promise<void>
}

const TICK_MS = 250

/**
 * Manages node leases, which give a node the right to serve the sessions of one range (shard) of the session store.
 * This node both grants leases for the ranges that it leads, and holds its own.
 */
export class NodeLeases {
  readonly leaders: InboxLeaseGrantor
  readonly holder: InboxLeaseHolder
  readonly #clock: Clock
  #stopTick: () => void = () => {}

  constructor(options: NodeLeasesOptions) {
    const { node, incarnations, clock, log, ports } = options
    this.#clock = clock
    this.leaders = new InboxLeaseGrantor({ ...options, fastTakeover: () => ports.fastTakeover() })
    this.holder = new InboxLeaseHolder({
      node,
      incarnations,
      clock,
      log,
      ports,
      here: () => this.leaders.localRanges(),
      slept: () => this.leaders.restartTimers(),
      requestLocally: (range, request, reply) => this.leaders.handleRequest(range, request, reply),
    })
    this.leaders.onChange = () => this.holder.onLeaderChange()
  }

  start(ranges: InboxRanges): void {
    this.leaders.start(ranges)
    this.holder.start(ranges)
    this.#tick()
  }

  async leave(): Promise<void> {
    await this.holder.leave()
    this.#stopTick()
    this.leaders.stop()
  }

  #tick(): void {
    this.#stopTick = this.#clock.after(TICK_MS, () => {
      this.holder.tick()
      this.leaders.poll()
      this.#tick()
    })
  }
}
