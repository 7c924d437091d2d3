import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Backlog, ConnectorControl, ConnectorView, PartitionStatus } from '../../connectors/contract.ts'
import { backlogLimitsOf, type CommonOptions } from '../../connectors/options.ts'
import { readBacklogs } from './backlogs.ts'
import type { ConnectorsClient } from './service.ts'

export const POLL_MS = 5_000

export interface ConnectorMetricsParts {
  control: Pick<ConnectorControl, 'known' | 'localStatus' | 'backlogs'>
  nodes: Pick<ConnectorsClient, 'self' | 'alive'>
  clock: Clock
  log: Logger
}

/**
 * Exports the metrics of the connectors. Each node reports on the connector partitions that it runs. In addition, one
 * node per connector polls storage for the number of queued messages. That backlog is thus reported even if the
 * connector is paused or stuck.
 */
export class ConnectorMetrics implements MetricSource {
  readonly #parts: ConnectorMetricsParts
  /** The most recently polled backlog of each connector, by connector id. Null if it could not be read. */
  #backlogs = new Map<string, Backlog[] | null>()
  readonly #polls: BackgroundTask

  constructor(parts: ConnectorMetricsParts) {
    this.#parts = parts
    this.#polls = new BackgroundTask(
      parts.clock,
      () => this.#poll().then(() => POLL_MS),
      (error) => {
        parts.log.error({ err: error }, 'Cannot read connector backlogs')
        return POLL_MS
      },
    )
  }

  start(): void {
    this.#polls.wake(POLL_MS)
  }

  stop(): void {
    this.#polls.stop()
  }

  collect(sink: MetricSink): void {
    for (const status of this.#parts.control.localStatus()) collectPartition(sink, status)
    for (const connector of this.#reported()) collectConnector(sink, connector, this.#backlogs.get(connector.id))
  }

  async #poll(): Promise<void> {
    const connectors = this.#reported()
    const backlogs = await readBacklogs(this.#parts.control, connectors, this.#parts.clock)
    this.#backlogs = new Map(connectors.map(({ id }, index) => [id, backlogs[index] ?? null]))
  }

  /**
   * Returns the connectors whose backlog this node reports. They are divided among the live nodes by a hash of the
   * connector id, so nodes with the same member list never pick the same connector. Those of a suspended tenant are left
   * out, so that they raise no alert.
   */
  #reported(): ConnectorView[] {
    const { control, nodes } = this.#parts
    const connectors = control.known().filter(({ isSuspended }) => !isSuspended)
    if (connectors.length === 0) return []
    const alive = nodes.alive().sort()
    const position = alive.indexOf(nodes.self)
    return connectors.filter(
      ({ id }) => Buffer.from(id).reduce((sum, byte) => sum + byte, 0) % alive.length === position,
    )
  }
}

function collectPartition(sink: MetricSink, status: PartitionStatus): void {
  const labels = { tenant: status.tenant, connector: status.name, partition: String(status.partition) }
  const connected = status.state === 'connected' ? 1 : 0
  sink.gauge(
    'flockmq_connector_connected',
    '1 while the connector partition is connected to the external system.',
    connected,
    labels,
  )
  sink.gauge(
    'flockmq_connector_inbound_refused',
    '1 while the external system refuses the filter or topic of an `in` mapping.',
    status.refusal === null ? 0 : 1,
    labels,
  )
  sink.counter(
    'flockmq_connector_sent_total',
    'Messages that the external system has acknowledged.',
    status.sent,
    labels,
  )
  sink.counter(
    'flockmq_connector_received_total',
    'Messages received from the external system.',
    status.received,
    labels,
  )
  sink.counter(
    'flockmq_connector_dead_letters_total',
    'Messages that were rejected permanently (dead letters).',
    status.deadLetters,
    labels,
  )
  sink.counter(
    'flockmq_connector_retries_total',
    'Failures that the connector partition retried.',
    status.retries,
    labels,
  )
  sink.counter(
    'flockmq_connector_sessions_lost_total',
    "Times that the remote broker no longer had a bridge's session, with the inbound messages queued in it.",
    status.sessionsLost,
    labels,
  )
  sink.gauge(
    'flockmq_connector_last_error_timestamp_seconds',
    'Unix time of the last failure, or 0. `flockmq connectors show` has its text.',
    (status.lastError?.timeMs ?? 0) / 1_000,
    labels,
  )
}

/**
 * Reports the metrics of one connector.
 * @param backlogs the backlog of each of its queues; undefined before the first poll, and null if the last poll failed
 */
function collectConnector(sink: MetricSink, connector: ConnectorView, backlogs: Backlog[] | null | undefined): void {
  const labels = { tenant: connector.tenant, connector: connector.name }
  const { messagesMax, bytesMax } = backlogLimitsOf(connector.definition.backlog as CommonOptions['backlog'])
  sink.gauge(
    'flockmq_connector_partitions',
    'Configured number of partitions of the connector.',
    connector.nodes.length,
    {
      ...labels,
      type: connector.type,
    },
  )
  sink.gauge('flockmq_connector_paused', '1 while the connector is paused.', connector.paused ? 1 : 0, labels)
  sink.gauge(
    'flockmq_connector_backlog_limit_messages',
    'Maximum messages in the backlog of one partition, or 2^50 without a limit.',
    messagesMax,
    labels,
  )
  sink.gauge(
    'flockmq_connector_backlog_limit_bytes',
    'Maximum size of the backlog of one partition, or 2^50 without a limit.',
    bytesMax,
    labels,
  )
  if (backlogs === undefined) return
  sink.gauge(
    'flockmq_connector_backlog_readable',
    '1 if the last read of the backlog succeeded. At 0, the backlog metrics are absent.',
    backlogs === null ? 0 : 1,
    labels,
  )
  for (const [partition, { messages, bytes, oldestAgeMs, dropped }] of (backlogs ?? []).entries()) {
    const own = { ...labels, partition: String(partition) }
    sink.gauge(
      'flockmq_connector_backlog_messages',
      'Messages in the backlog, waiting to be acknowledged by the external system.',
      messages,
      own,
    )
    sink.gauge('flockmq_connector_backlog_bytes', 'Size of the messages in the backlog.', bytes, own)
    sink.gauge(
      'flockmq_connector_oldest_message_age_seconds',
      'Age of the oldest message in the backlog, or 0 if it is empty.',
      (oldestAgeMs ?? 0) / 1_000,
      own,
    )
    sink.counter('flockmq_connector_dropped_total', 'Messages dropped because the backlog was full.', dropped, own)
  }
}
