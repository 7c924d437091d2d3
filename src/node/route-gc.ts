import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { DistService } from '../dist/index.ts'
import { firstRouteOf, type LocalTable } from '../mqtt/index.ts'

const RETRY_MS = 1_000
const SWEEP_MS = 20_000

/**
 * Maintains the entries of the cluster's routing table that point to nodes. It removes the entries that dead node
 * processes left behind. It also recreates this node's own entries after its lease has expired, because the cluster
 * then removes them as if the node had died.
 */
export class NodeRouteGc {
  readonly #parts: { dist: DistService; table: LocalTable; clock: Clock; log: Logger }

  #stopTimer: () => void = () => {}

  constructor(parts: { dist: DistService; table: LocalTable; clock: Clock; log: Logger }) {
    this.#parts = parts
  }

  /**
   * Periodically removes subscription routes left by an earlier process of this node. A route that was in flight when
   * that process died can be applied long after the other nodes cleaned up, if its range had no leader.
   */
  sweep(node: string): void {
    const { dist, table, clock, log } = this.#parts
    this.#stopTimer = clock.after(SWEEP_MS, () => {
      this.sweep(node)
      if (!dist.ready()) return
      dist.fence(node, table.oldestRoute).then(
        (routes) => {
          if (routes > 0)
            log.info({ routes }, 'Removed stale subscriptions left from before this node restarted or rejoined')
        },
        (error: unknown) =>
          log.debug({ err: error }, 'Cannot remove stale subscriptions from the routing table: will retry'),
      )
    })
  }

  stop(): void {
    this.#stopTimer()
  }

  /** Removes the subscription routes that `node` created up to and including its incarnation number `incarnation`. */
  async removeRoutesOf(node: string, incarnation: number): Promise<void> {
    const { dist, log } = this.#parts
    if (!dist.ready())
      throw new BrokerError(
        'UNAVAILABLE',
        'Cannot remove the subscriptions of a node yet: the routing table is still loading',
      )
    const routes = await dist.fence(node, firstRouteOf(incarnation + 1))
    if (routes > 0)
      log.info(
        { host: node, routes },
        `Removed the clean-session subscriptions of node ${node}, which stopped, restarted or lost its lease`,
      )
  }

  /**
   * Adds all of this node's subscriptions to the cluster's routing table again, tagged with the node's new incarnation
   * number. QoS 1 and 2 publishes are not routed until that is done, so that local subscribers miss no acknowledged
   * publish.
   */
  async renew(incarnation: number): Promise<void> {
    const { dist, table, clock, log } = this.#parts
    const resume = dist.suspend()
    for (;;) {
      try {
        await table.renew(firstRouteOf(incarnation))
        return resume()
      } catch (error) {
        log.warn(
          { err: error },
          "Cannot restore this node's subscriptions in the routing table after its lease expired: retrying",
        )
      }
      await new Promise<void>((resolve) => void clock.after(RETRY_MS, resolve))
    }
  }
}
