import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { InboxRanges } from '../ranges.ts'
import { InboxLeaseGrantor, type InboxLeaseGrantorOptions } from './lease-grantor.ts'
import { InboxLeaseHolder, type InboxLeaseHolderOptions } from './lease-holder.ts'

export type NodeLeasesOptions = InboxLeaseGrantorOptions &
  Pick<InboxLeaseHolderOptions, 'node' | 'incarnations' | 'ports' | 'scheduler'>

const TICK_MS = 250

/**
 * Manages the leases that let nodes serve the sessions stored in a range. This node grants them for the ranges that it
 * leads, and requests them for its own clients.
 */
export class NodeLeases {
  readonly leaders: InboxLeaseGrantor
  readonly holder: InboxLeaseHolder
  readonly #ticks: BackgroundTask

  constructor(options: NodeLeasesOptions) {
    const { node, incarnations, clock, log, ports, scheduler } = options
    this.#ticks = new BackgroundTask(clock, () => {
      this.holder.tick()
      this.leaders.poll()
      return { periodMs: TICK_MS }
    })
    this.leaders = new InboxLeaseGrantor(options)
    this.holder = new InboxLeaseHolder({
      node,
      incarnations,
      clock,
      scheduler,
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
    this.#ticks.wake({ periodMs: TICK_MS })
  }

  async leave(): Promise<void> {
    await this.holder.leave()
    this.#ticks.stop()
    this.leaders.stop()
  }
}
