import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { retry } from '../base/scheduling/backoff.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import type { Clock } from '../base/time/clock.ts'
import type { DistService } from '../dist/index.ts'
import { firstRouteOf, type LocalTable } from '../mqtt/index.ts'

interface RouteGcParts {
  dist: DistService
  table: LocalTable
  scheduler: Scheduler
  clock: Clock
  log: Logger
}

const RETRY_MS = 1_000
const SWEEP_MS = 20_000

/**
 * Removes the subscriptions of dead node processes from the cluster's routing table. Also restores this node's own
 * subscriptions if the cluster removed them because this node's lease expired.
 */
export class NodeRouteGc {
  readonly #parts: RouteGcParts
  #sweeps: BackgroundTask | null = null

  constructor(parts: RouteGcParts) {
    this.#parts = parts
  }

  /**
   * Periodically removes from the routing table the subscriptions that this node added before it restarted. The other
   * nodes' cleanup can miss one, because a write to a range without a leader may commit much later.
   */
  sweep(node: string): void {
    const { dist, table, clock, log } = this.#parts
    this.#sweeps = new BackgroundTask(clock, () => {
      if (!dist.ready()) return SWEEP_MS
      dist.fence(node, table.oldestRoute).then(
        (routes) => {
          if (routes > 0)
            log.info({ routes }, 'Removed stale subscriptions left from before this node restarted or rejoined')
        },
        (error: unknown) =>
          log.debug({ err: error }, 'Cannot remove stale subscriptions from the routing table: will retry'),
      )
      return SWEEP_MS
    })
    this.#sweeps.wake(SWEEP_MS)
  }

  stop(): void {
    this.#sweeps?.stop()
  }

  /** Removes from the routing table the subscriptions that a node added in `incarnation` or an earlier one. */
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
   * Restores this node's subscriptions after the cluster has removed them from the routing table. They are registered
   * under the node's new `incarnation`. Meanwhile this node routes no QoS 1 or 2 publishes, so that its subscribers
   * miss no acknowledged message. Those that may have missed one already are disconnected.
   */
  async renew(incarnation: number): Promise<void> {
    const { dist, table, scheduler, clock, log } = this.#parts
    const resume = dist.suspend()
    await table.routesLost(scheduler)
    await retry(
      clock,
      () => table.renew(firstRouteOf(incarnation)),
      (error) => {
        log.warn(
          { err: error },
          "Cannot restore this node's subscriptions in the routing table after its lease expired: retrying",
        )
        return RETRY_MS
      },
    )
    resume()
  }
}
