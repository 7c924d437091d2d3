import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { DistService } from '../dist/index.ts'
import { firstRouteOf, type LocalTable } from '../mqtt/index.ts'

const RETRY_MS = 1_000
const SWEEP_MS = 20_000

/**
 * Cleans up the subscription routes that point to nodes in the cluster's routing table. It removes the routes that dead
 * node processes left behind. The cluster also removes a live node's routes if its lease (its time-limited right to
 * serve sessions) expires. When that happens to this node, this class adds them again.
 */
export class NodeRouteGc {
  readonly #parts: { dist: DistService; table: LocalTable; clock: Clock; log: Logger }

  #stopTimer: () => void = () => {}

  constructor(parts: { dist: DistService; table: LocalTable; clock: Clock; log: Logger }) {
    this.#parts = parts
  }

  /**
   * Periodically removes the subscription routes that this node added before it restarted. The other nodes remove them
   * too, but can miss one: if a route's range had no leader, the route may be added long after their cleanup.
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

  /**
   * Removes the subscription routes that a node left behind. Each run of a node has a higher incarnation number, and
   * only routes from runs up to and including `incarnation` are removed.
   */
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
   * Adds this node's subscriptions to the cluster's routing table again, after the cluster has removed them. They are
   * tagged with `incarnation`, the new number of this run of the node. Until that is done, this node routes no QoS 1 or
   * 2 publishes, so that its own subscribers miss no acknowledged message.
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
