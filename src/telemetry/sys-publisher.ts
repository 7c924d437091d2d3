import type { Clock } from '../base/clock.ts'
import type { HybridClock } from '../base/hlc.ts'
import type { TenantId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import { NO_BYTES } from '../base/message.ts'
import type { Member } from '../cluster/member-list.ts'
import type { Router } from '../mqtt/index.ts'
import type { Control } from '../rpc/admin-rpc.ts'
import { type Figures, readFigures } from './node-stats.ts'
import { SysTopics, trafficTopics } from './sys-topics.ts'

export interface SysOptions {
  enabled: boolean
  periodSeconds: number
  tenant: string
}

export interface SysParts {
  options: SysOptions
  version: string
  figures(): Figures
  members(): readonly Member[]
  control: Control
  router: Pick<Router, 'publishMessage'>
  hlc: HybridClock
  clock: Clock
  log: Logger
}

const ASK = 'figures'
/** A value that nobody renews is gone after so many periods. */
const PERIODS_KEPT = 3

/**
 * Publishes `$SYS/broker/...` to one tenant, retained, with the figures of the whole cluster and of each node. Of the
 * nodes that are to do it, the one with the lowest id does: each asks those before it, and whoever finds nobody asks all.
 */
export class SysPublisher {
  readonly #parts: SysParts
  #topics = new SysTopics()
  #stopTimer: () => void = () => {}
  #stopped = false

  constructor(parts: SysParts) {
    this.#parts = parts
    const { options, control, figures } = parts
    control.handle(ASK, () => ({ ...figures(), publishes: options.enabled }))
  }

  start(): void {
    if (this.#parts.options.enabled) this.#later()
  }

  stop(): void {
    this.#stopped = true
    this.#stopTimer()
  }

  #later(): void {
    if (this.#stopped) return
    const { clock, options } = this.#parts
    this.#stopTimer = clock.after(options.periodSeconds * 1_000, () => {
      void this.#round().finally(() => this.#later())
    })
  }

  async #round(): Promise<void> {
    const { version, clock, log } = this.#parts
    const told = await this.#gather()
    if (this.#stopped) return
    if (told === null) {
      this.#topics = new SysTopics()
      return
    }
    const values = this.#topics.look(told, version, clock.monotonic())
    for (const { id, name } of this.#parts.members()) {
      if (!told.has(id)) continue
      const node = `nodes/${name.replaceAll(/[/+#]/g, '_')}`
      for (const [topic, value] of Object.entries(trafficTopics(told.get(id)!))) values[`${node}/${topic}`] = value
    }
    const publishes = Object.entries(values).map(([topic, value]) => this.#publish(topic, value))
    const published = await Promise.allSettled(publishes)
    const failed = published.find((result) => result.status === 'rejected')
    if (failed !== undefined && !this.#stopped) log.warn({ err: failed.reason }, 'Could not publish $SYS topics')
  }

  /** By node; null: another one publishes. Who does not answer is left out. */
  async #gather(): Promise<Map<string, Figures> | null> {
    const alive = this.#parts.members().filter(({ state }) => state === 'alive' || state === 'suspect')
    const told = new Map<string, Figures>()
    const later: Member[] = []
    const self = alive.find((member) => member.self)
    for (const member of alive.toSorted((a, b) => (a.id < b.id ? -1 : 1))) {
      if (member.self) told.set(member.id, this.#parts.figures())
      else if (self !== undefined && member.id > self.id) later.push(member)
      else if (await this.#ask(member, told)) return null
    }
    await Promise.all(later.map((member) => this.#ask(member, told)))
    return told
  }

  /** True where that node publishes. */
  async #ask({ id }: Member, told: Map<string, Figures>): Promise<boolean> {
    try {
      const answer = await this.#parts.control.ask(id, { ask: ASK })
      told.set(id, readFigures(answer))
      return 'publishes' in answer && answer.publishes === true
    } catch {
      return false
    }
  }

  #publish(topic: string, value: string): Promise<number> {
    const { options, router, hlc, clock } = this.#parts
    return router.publishMessage(options.tenant as TenantId, {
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
