import { setBounded } from '../../base/collections/bounded-map.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { ownerNameOf, parseStart } from '../store/schema.ts'

/** Maximum groups with a series, and maximum log lines per `LOG_PERIOD_MS`. Clients can end groups at any rate. */
const GROUPS_MAX = 100
const LOG_PERIOD_MS = 60_000
/** A group keeps its series for this long after it has ended. */
const KEPT_MS = 15 * 60_000
const NAME_CHARACTERS_MAX = 256

/**
 * Names the undeclared groups that ended with a backlog, in the log and in a metric. The metric is a gauge, because
 * Prometheus sees no increase in the first sample of a counter.
 */
export class EndedGroups implements MetricSource {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #log: Pick<Logger, 'warn'>
  readonly #isActive: (tenant: string) => boolean
  readonly #groups = new Map<string, { tenant: string; queue: string; messages: number; untilMs: number }>()
  #logged = { lines: 0, untilMs: Number.NEGATIVE_INFINITY }

  constructor(
    clock: Pick<Clock, 'monotonic'>,
    log: Pick<Logger, 'warn'>,
    isActive: (tenant: string) => boolean = () => true,
  ) {
    this.#isActive = isActive
    this.#clock = clock
    this.#log = log
  }

  /** Called on the leader, for each partition of the group's queue that had messages. */
  record(key: Uint8Array, count: number): void {
    const nowMs = this.#clock.monotonic()
    const { tenant, inbox } = parseStart(key)
    const queue = [...ownerNameOf(inbox)].slice(0, NAME_CHARACTERS_MAX).join('')
    const id = `${tenant} ${queue}`
    const earlier = this.#groups.get(id)
    const messages = count + (earlier !== undefined && nowMs < earlier.untilMs ? earlier.messages : 0)
    setBounded(this.#groups, id, { tenant, queue, messages, untilMs: nowMs + KEPT_MS }, GROUPS_MAX)
    if (nowMs >= this.#logged.untilMs) this.#logged = { lines: 0, untilMs: nowMs + LOG_PERIOD_MS }
    if (this.#logged.lines++ >= GROUPS_MAX) return
    this.#log.warn(
      { tenant, queue, count },
      'Group ended with a backlog: messages were dropped. To keep them, declare it with `flockmq groups create`',
    )
  }

  collect(sink: MetricSink): void {
    const help = 'Messages lost when the last member left an undeclared group. The series lasts 15 minutes'
    for (const { tenant, queue, messages, untilMs } of this.#groups.values()) {
      if (this.#clock.monotonic() < untilMs && this.#isActive(tenant))
        sink.gauge('flockmq_queue_abandoned_messages', help, messages, { tenant, queue })
    }
  }
}
