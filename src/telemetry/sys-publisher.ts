import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import type { HybridClock } from '../base/time/hlc.ts'
import type { Member } from '../cluster/member-list.ts'
import type { NodeId, TenantId } from '../domain/ids.ts'
import { NO_BYTES } from '../domain/message.ts'
import type { Router } from '../mqtt/index.ts'
import type { NodeStats, StatisticsReport } from './node-stats.ts'
import { SysTopics, trafficTopics } from './sys-topics.ts'

export interface SysOptions {
  enabled: boolean
  periodSeconds: number
  tenant: string
}

export interface SysParts {
  options: SysOptions
  version: string
  members(): readonly Member[]
  nodes: { statistics(node: NodeId): Promise<StatisticsReport> }
  router: Pick<Router, 'publish'>
  hlc: HybridClock
  clock: Clock
  log: Logger
}

/** A retained `$SYS` value expires if it is not updated for this many publishing intervals. */
const PERIODS_KEPT = 3

/**
 * Publishes cluster-wide and per-node statistics to one tenant, as retained messages under `$SYS/broker/`. Of the nodes
 * that have `$SYS` enabled, only the one with the lowest id publishes.
 */
export class SysPublisher {
  readonly #parts: SysParts
  #topics = new SysTopics()
  readonly #publishing: BackgroundTask

  constructor(parts: SysParts) {
    this.#parts = parts
    this.#publishing = new BackgroundTask(parts.clock, () => {
      this.#publishing.wake(parts.options.periodSeconds * 1_000)
      return this.#publishAll().then(() => null)
    })
  }

  start(): void {
    const { enabled, periodSeconds } = this.#parts.options
    if (enabled) this.#publishing.wake(periodSeconds * 1_000)
  }

  stop(): void {
    this.#publishing.stop()
  }

  async #publishAll(): Promise<void> {
    const { version, clock, log } = this.#parts
    const stats = await this.#collect()
    if (this.#publishing.isStopped) return
    if (stats === null) {
      this.#topics = new SysTopics()
      return
    }
    const values = this.#topics.update(stats, version, clock.monotonic())
    for (const { id, name } of this.#parts.members()) {
      if (!stats.has(id)) continue
      const node = `nodes/${name.replaceAll(/[/+#]/g, '_')}`
      for (const [topic, value] of Object.entries(trafficTopics(stats.get(id)!))) values[`${node}/${topic}`] = value
    }
    const publishes = Object.entries(values).map(([topic, value]) => this.#publish(topic, value))
    const published = await Promise.allSettled(publishes)
    const failed = published.find((result) => result.status === 'rejected')
    if (failed !== undefined && !this.#publishing.isStopped)
      log.warn({ err: failed.reason }, 'Could not publish $SYS topics')
  }

  /**
   * Collects the statistics of all nodes by node id, skipping nodes that do not respond. Only one node publishes the
   * `$SYS` topics, so this returns null if that is another node's job.
   */
  async #collect(): Promise<Map<string, NodeStats> | null> {
    const alive = this.#parts.members().filter(({ state }) => state === 'alive' || state === 'suspect')
    const stats = new Map<string, NodeStats>()
    const later: Member[] = []
    const self = alive.find((member) => member.self)
    for (const member of alive.toSorted((a, b) => (a.id < b.id ? -1 : 1))) {
      if (member.self) {
        // A slow node reports that it does not publish, and the next node takes over.
        if (!(await this.#queryNode(member, stats)) && stats.has(member.id)) return null
      } else if (self !== undefined && member.id > self.id) later.push(member)
      else if (await this.#queryNode(member, stats)) return null
    }
    await Promise.all(later.map((member) => this.#queryNode(member, stats)))
    return stats
  }

  /**
   * Queries a node's statistics and adds them to `stats`. Returns true if the node responds and is able to
   * publish the `$SYS` topics.
   */
  async #queryNode({ id }: Member, stats: Map<string, NodeStats>): Promise<boolean> {
    try {
      const report = await this.#parts.nodes.statistics(id)
      stats.set(id, report)
      return report.publishes
    } catch {
      return false
    }
  }

  #publish(topic: string, value: string): Promise<number> {
    const { options, router, hlc, clock } = this.#parts
    return router.publish('sys', options.tenant as TenantId, {
      topic: `$SYS/broker/${topic}`,
      payload: Buffer.from(value),
      qos: 0,
      retain: true,
      properties: NO_BYTES,
      expirySeconds: options.periodSeconds * PERIODS_KEPT,
      timestamp: hlc.next(clock.now()),
      publisher: '',
    })
  }
}
