import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { DistService } from '../dist/index.ts'
import { firstRouteOf, type LocalTable } from '../mqtt/index.ts'

const AGAIN_MS = 1_000
const SWEEP_MS = 20_000

/** The routes of nodes as such: of this one, and of those that are gone. */
export class NodeRoutes {
  readonly #parts: { dist: DistService; table: LocalTable; clock: Clock; log: Logger }

  #stopTimer: () => void = () => {}

  constructor(parts: { dist: DistService; table: LocalTable; clock: Clock; log: Logger }) {
    this.#parts = parts
  }

  /**
   * Takes back what an earlier run of `node`, which is this one, has left, again and again: it had asked for a route when it
   * died, and a range that had no leader then may have made it long after the others had taken its routes back.
   */
  sweep(node: string): void {
    const { dist, table, clock, log } = this.#parts
    this.#stopTimer = clock.after(SWEEP_MS, () => {
      this.sweep(node)
      if (!dist.ready()) return
      dist.fence(node, table.oldestRoute).then(
        (routes) => {
          if (routes > 0) log.info({ routes }, 'Took back routes that an earlier run of this node had asked for')
        },
        (error: unknown) => log.debug({ err: error }, 'Could not take old routes back: it is tried again'),
      )
    })
  }

  stop(): void {
    this.#stopTimer()
  }

  /** Those that a node has made, by this incarnation or an earlier one. */
  async takeBack(node: string, incarnation: number): Promise<void> {
    const { dist, log } = this.#parts
    if (!dist.ready()) throw new BrokerError('UNAVAILABLE', 'Cannot take routes back: they are being loaded')
    const routes = await dist.fence(node, firstRouteOf(incarnation + 1))
    if (routes > 0) log.info({ host: node, routes }, `Took back routes of subscribers that node ${node} left behind`)
  }

  /** All of this node, which begins anew: until then it accepts no publish that its own subscribers might miss. */
  async renew(incarnation: number): Promise<void> {
    const { dist, table, clock, log } = this.#parts
    const settle = dist.doubt()
    for (;;) {
      try {
        await table.renew(firstRouteOf(incarnation))
        return settle()
      } catch (error) {
        log.warn({ err: error }, 'Could not make the routes of this node again: it is tried again')
      }
      await new Promise<void>((resolve) => void clock.after(AGAIN_MS, resolve))
    }
  }
}
