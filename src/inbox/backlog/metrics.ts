import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { hasLimit, limitOrNull } from '../../domain/queue-limits.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import type { GroupDivider } from '../partitions/divider.ts'
import { wholeQueue } from '../partitions/reports.ts'
import { partitionIn } from '../partitions/store/partitions.ts'
import { keyOf } from '../store/schema.ts'
import { type BacklogIndex, tenantOf } from './backlog-index.ts'
import { isExpiring, loadOfflinePeriods } from './offline-sessions.ts'
import { suspectsAmong } from './problems.ts'
import { readReport } from './report.ts'
import { NOTABLE_SCORE, scoreOf, selectQueues } from './tracked-queue.ts'
import { QUEUE_KINDS, type WholeQueue } from './types.ts'

/**
 * How many queues a node exports, and from which score. A session needs 100 messages, 100 KiB or 1 % of its limit,
 * so that devices do not create new series at every scrape.
 */
const EXPORTED = {
  group: { max: 500, scoreMin: 0 },
  session: { max: 100, scoreMin: NOTABLE_SCORE },
  'dead-letters': { max: 500, scoreMin: 0.5 },
} as const
/** Maximum further queues of each kind that are exported because they have a problem. */
const SUSPECTS_MAX = 100
/** Maximum sessions of any size that are exported because their backlog will soon expire. Each has one series. */
const EXPIRING_MAX = 20
/** A queue with a longer storage name is not exported. */
const NAME_BYTES_MAX = 512

/** Exports the queues that are furthest behind. Only the leader of a queue's root reports it, so each has one series. */
export class QueueMetrics {
  readonly #index: BacklogIndex
  readonly #led: () => readonly { bounds: Bounds; reader: Reader }[]
  readonly #clock: Pick<Clock, 'now'>
  readonly #divider: Pick<GroupDivider, 'othersOf'>
  readonly #endedGroups: MetricSource

  constructor(
    index: BacklogIndex,
    led: () => readonly { bounds: Bounds; reader: Reader }[],
    clock: Pick<Clock, 'now'>,
    { divider, endedGroups }: { divider: Pick<GroupDivider, 'othersOf'>; endedGroups: MetricSource },
  ) {
    this.#endedGroups = endedGroups
    this.#divider = divider
    this.#index = index
    this.#led = led
    this.#clock = clock
  }

  /** Returns one source for each queue, because each reads from storage. */
  portions(): MetricSource[] {
    const queues = QUEUE_KINDS.flatMap((kind): MetricSource[] => {
      const { max, scoreMin } = EXPORTED[kind]
      const all = this.#led()
        .flatMap(({ bounds }) => this.#index.within(bounds, kind))
        .filter(({ name, state }) => scoreOf(state) >= scoreMin && (kind === 'session' || partitionIn(name) === 0))
        .filter(({ name }) => this.#index.isActive(tenantOf(name)))
      const named = all.filter(({ name }) => name.length <= NAME_BYTES_MAX)
      const nowMs = this.#clock.now()
      const suspects = suspectsAmong(this.#index, named, nowMs).slice(0, SUSPECTS_MAX)
      const chosen = [...new Set([...selectQueues(named, max / 2, max / 2, nowMs), ...suspects])]
      const help = 'Indexed queues in ranges that this node leads that have no series, because of the limit on series'
      return [
        { collect: (sink) => sink.gauge('flockmq_queue_unexported', help, all.length - chosen.length, { kind }) },
        ...chosen.map(({ name }) => ({ collect: (sink: MetricSink) => this.#collect(sink, name) })),
      ]
    })
    return [...queues, { collect: (sink) => this.#collectExpiring(sink) }, this.#endedGroups]
  }

  #collectExpiring(sink: MetricSink): void {
    const nowMs = this.#clock.now()
    const expiring = this.#led().flatMap(({ bounds, reader }) => {
      const sessions = this.#index
        .within(bounds, 'session')
        .filter(({ name }) => name.length <= NAME_BYTES_MAX && this.#index.isActive(tenantOf(name)))
      loadOfflinePeriods(sessions, reader)
      return sessions.filter((queue) => isExpiring(queue, nowMs)).map(({ name, state }) => ({ name, state, reader }))
    })
    expiring.sort((a, b) => b.state.messages - a.state.messages)
    for (const { name, reader } of expiring.slice(0, EXPIRING_MAX)) {
      const report = readReport(this.#index, name, reader, nowMs)
      if (!report?.expiring) continue
      const help = 'Messages of an offline session that will soon expire. Other sessions have no series'
      const labels = { tenant: tenantOf(name), queue: report.name }
      sink.gauge('flockmq_queue_expiring_messages', help, report.messages, labels)
    }
  }

  #collect(sink: MetricSink, name: string): void {
    const key = keyOf(name)
    const range = this.#led().find(({ bounds }) => within(key, bounds))
    const report = range && readReport(this.#index, name, range.reader, this.#clock.now())
    if (!report) return
    const others = report.division === undefined ? [] : this.#divider.othersOf(name)
    if (others !== null) collectQueue(sink, tenantOf(name), wholeQueue([report, ...others]))
  }
}

function collectQueue(sink: MetricSink, tenant: string, queue: WholeQueue): void {
  const labels = { tenant, kind: queue.kind, queue: queue.name }
  const gauge = (name: string, help: string, value: number) => sink.gauge(name, help, value, labels)
  gauge('flockmq_queue_messages', 'Messages in the queue, including unacknowledged ones', queue.messages)
  gauge('flockmq_queue_bytes', 'Bytes in the queue', queue.bytes)
  if (limitOrNull(queue.messagesMax) !== null)
    gauge('flockmq_queue_limit_messages', 'Maximum messages in the queue, if it has such a limit', queue.messagesMax)
  if (hasLimit(queue))
    gauge(
      'flockmq_queue_fill_ratio',
      'Used share of the message or byte limit, whichever is greater, if the queue has one',
      queue.fill,
    )
  gauge(
    'flockmq_queue_oldest_message_age_seconds',
    'Age of the first message, or 0 if the queue is empty',
    queue.oldestAgeSeconds,
  )
  gauge('flockmq_queue_consumers', 'Connected consumers of the queue', queue.consumers)
  gauge(
    'flockmq_queue_stuck',
    '1 if messages wait for a group or a connected session, and none was acknowledged for a minute',
    Number(queue.stuck),
  )
  gauge(
    'flockmq_queue_refusing',
    '1 if the queue refuses publishers, because it is full or disk space is short',
    Number(queue.refusing),
  )
  if (queue.kind === 'session') {
    const help = '1 if an offline session has at least 10,000 messages or 64 MiB, and got more in the last hour'
    gauge('flockmq_queue_growing', help, Number(queue.growing))
  } else gauge('flockmq_queue_dead_letters', 'Stored dead letters', queue.deadLetters)
  if (queue.unacknowledged !== null) {
    gauge(
      'flockmq_queue_unacknowledged_messages',
      "Messages that are assigned to a group's members",
      queue.unacknowledged,
    )
    sink.counter(
      'flockmq_queue_sent_at_qos0_total',
      'Messages that left a group without an acknowledgement, because they were sent at QoS 0',
      queue.sentAtQos0 ?? 0,
      labels,
    )
  }
  sink.counter('flockmq_queue_appended_total', 'Messages added to the queue', queue.appended, labels)
  sink.counter('flockmq_queue_dropped_total', 'Messages dropped because the queue was full', queue.dropped, labels)
}
