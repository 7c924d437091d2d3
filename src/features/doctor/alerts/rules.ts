/**
 * The alerts of deploy/observability/alerts.yml that no health reason or probe covers, as rules on one node's metrics.
 * A test fails if an alert has no counterpart.
 */
import type { MetricLabels } from '../../../base/metrics.ts'
import {
  type Condition,
  either,
  events,
  gauge,
  type Match,
  type Observation,
  p99Above,
  rate,
  ratesOf,
  sumOf,
} from './conditions.ts'

export interface AlertRule {
  /** The `check` of the finding. */
  part: string
  isCritical?: true
  when: Condition
  /** It may contain the names of labels in braces, and `{value}`, `{percent}` and `{period}`. `{value:noun}` adds the noun in its right number. */
  message: string
}

const DAY_SECONDS = 86_400
const EXPECTED_DROPS = /^(offline|expired|session-ended|not-authorized|loop|no-rule|rule-refused|rule-dropped)$/

export const ALERT_RULES: Record<string, AlertRule> = {
  FlockmqNoFailureTolerated: {
    part: 'replicas',
    when: gauge(
      'cluster_tolerated_node_failures',
      ({ value }, { now }) =>
        value === 0 && sumOf(now.series('cluster_hosts').filter(({ labels }) => labels.state !== 'left')) >= 3,
      'cluster_hosts',
    ),
    message:
      'The cluster tolerates no further node failure: `flockmq status` names the ranges. Bring back any missing node before you stop another',
  },
  FlockmqNoZoneFailureTolerated: {
    part: 'replicas',
    when: gauge(
      'cluster_tolerated_zone_failures',
      ({ value }, { now }) => value === 0 && (now.value('cluster_zones') ?? 0) >= 2,
      'cluster_zones',
    ),
    message:
      'The failure of one zone can take a range down: bring back any missing node, and spread the nodes evenly over three zones',
  },
  FlockmqNodeSlow: {
    part: 'cpu',
    when: gauge('event_loop_delay_seconds', ({ labels, value }) => labels.quantile === '0.99' && value > 0.25),
    message: 'The p99 event loop delay exceeds 250 ms: move clients with `flockmq rebalance`, or add a node',
  },
  FlockmqConnectionsShed: {
    part: 'memory',
    when: events('mqtt_shed_total'),
    message:
      '{value} connections were closed {period}, because their buffers used too much memory: find the slow subscribers with `flockmq top`',
  },
  FlockmqDamageFound: {
    part: 'damage',
    when: gauge(
      'damage_last_found_timestamp_seconds',
      ({ value }, { timeMs }) => value > 0 && timeMs / 1_000 - value < DAY_SECONDS,
    ),
    message:
      'Damage was found in the data directory in the last 24 hours: see `flockmq status` there, and check the disk',
  },
  FlockmqReplicaSilent: {
    part: 'replicas',
    when: gauge('range_silent_replicas'),
    message: 'Range {range} has replicas that do not respond to their leader: `flockmq ranges` shows their nodes',
  },
  FlockmqReplicaLags: {
    part: 'replicas',
    when: gauge('range_lag_entries', ({ value }) => value > 10_000),
    message:
      'The replica of {range} on {store} is {value} entries behind: check the load, disk and network of that node',
  },
  FlockmqDiskFills: {
    part: 'disk',
    when: gauge('store_space_short_in_seconds', ({ value }) => value < 7 * DAY_SECONDS),
    message:
      'Disk space is short, or will be within a week: drain or end the largest queues, shorten the streams, or enlarge the disk',
  },
  FlockmqSpaceShort: {
    part: 'disk',
    isCritical: true,
    when: gauge('store_space_ceiling_bytes', () => true),
    message:
      'Disk space is short, so the largest queues and streams of tenant {tenant} refuse publishers: `flockmq status` names the command that frees it',
  },
  FlockmqDiskSlow: {
    part: 'disk',
    when: p99Above('store_sync_seconds', 0.25),
    message: 'The p99 disk sync time exceeds 250 ms: look for other processes that use the disk',
  },
  FlockmqBackupMissing: {
    part: 'backup',
    when: gauge(
      'backup_last_attempt_timestamp_seconds',
      (_, { now, timeMs }) =>
        timeMs / 1_000 - (now.value('backup_last_success_timestamp_seconds') ?? -Infinity) >= 26 * 3_600,
      'backup_last_success_timestamp_seconds',
    ),
    message:
      'No scheduled backup has succeeded in the last 26 hours: read the log of the job that runs `flockmq backup --keep`',
  },
  FlockmqPublishesRefused: {
    part: 'publishes',
    isCritical: true,
    when: events('dist_publishes_refused_total'),
    message:
      '{value} publishes were rejected {period}, because the route table may have been out of date: check `flockmq members` and `flockmq ranges`',
  },
  FlockmqAnswersSlow: {
    part: 'publishes',
    when: p99Above('mqtt_answer_seconds', 1),
    message: 'The p99 latency of acknowledgements exceeds 1 s: check the disks, and the load in `flockmq ranges`',
  },
  FlockmqMessagesDropped: {
    part: 'messages',
    when: rate('messages_dropped_total', ({ labels, value }) => value > 1 && !EXPECTED_DROPS.test(labels.reason!)),
    message:
      'Tenant {tenant} drops {value:message} per second ({reason}): the message.dropped events name the clients and topics',
  },
  FlockmqQueueFilling: {
    part: 'queues',
    isCritical: true,
    when: { metrics: ['queue_fill_ratio'], find: fillingQueues },
    message: 'Queue {queue} of tenant {tenant} is {percent} full: start or add consumers, or raise its limit',
  },
  FlockmqQueueOverflowed: {
    part: 'queues',
    isCritical: true,
    when: events('messages_dropped_total', ({ labels }) => labels.reason === 'queue-full'),
    message:
      'Full queues of tenant {tenant} dropped {value:message} {period}: `flockmq queues --sort dropped` names them',
  },
  FlockmqQueueRefusing: {
    part: 'queues',
    isCritical: true,
    when: gauge(
      'queue_refusing',
      ({ labels, value }, { before }) => value === 1 || before.value('queue_refusing', labels) === 1,
    ),
    message:
      'Queue {queue} of tenant {tenant} refuses publishers, because it is full or disk space is short: start or add consumers, raise its limit, or purge it',
  },
  FlockmqQueueStuck: {
    part: 'queues',
    isCritical: true,
    when: gauge('queue_stuck'),
    message:
      'Messages wait in queue {queue} of tenant {tenant}, and no consumer acknowledges any: start or restart its consumers',
  },
  FlockmqQueueLagging: {
    part: 'queues',
    when: gauge(
      'queue_oldest_message_age_seconds',
      ({ labels, value }, { now }) =>
        value > 600 && (labels.kind !== 'session' || now.value('queue_consumers', labels) !== 0),
      'queue_consumers',
    ),
    message:
      'The oldest message in queue {queue} of tenant {tenant} has waited {value} s: add consumers, or restart one that hangs',
  },
  FlockmqBacklogGrowing: {
    part: 'queues',
    when: gauge('queue_growing'),
    message:
      'Session {queue} of tenant {tenant} is offline, and its large backlog grows: start its client, or end the session with `flockmq sessions end`',
  },
  FlockmqBacklogExpiring: {
    part: 'queues',
    when: gauge('queue_expiring_messages'),
    message:
      'Session {queue} of tenant {tenant} is offline and will soon expire, with {value:queued message}: start its client. `flockmq queues show` has the time that is left',
  },
  FlockmqGroupEnded: {
    part: 'queues',
    isCritical: true,
    when: gauge('queue_abandoned_messages'),
    message:
      'Group {queue} of tenant {tenant} ended and lost {value:queued message}: declare it with `flockmq groups create`',
  },
  FlockmqGroupDeadLetters: {
    part: 'queues',
    when: gauge('queue_dead_letters', ({ labels, value }) => labels.kind === 'group' && value > 0),
    message:
      'Group {queue} of tenant {tenant} has {value:dead letter}: retry or delete them with `flockmq groups dead-letters`',
  },
  FlockmqDeadLetters: {
    part: 'queues',
    when: gauge('queue_dead_letters', ({ labels, value }) => labels.kind !== 'group' && value > 0),
    message:
      '{queue} of tenant {tenant} has {value:dead letter}: `flockmq queues --tenant {tenant}` names the command that lists them',
  },
  FlockmqLoginsRefused: {
    part: 'logins',
    when: { metrics: ['mqtt_connections_refused_total', 'mqtt_connections_opened_total'], find: refusedLogins },
    message: 'More connections are refused than accepted, mostly for {reason}: the log names the clients',
  },
  FlockmqPluginFails: {
    part: 'plugins',
    isCritical: true,
    when: gauge('plugin_circuit_open'),
    message: 'Plugin {plugin} keeps failing, and its circuit breaker is open: the log has the cause',
  },
  FlockmqTenantAtLimit: {
    part: 'quotas',
    when: rate('quota_exceeded_seconds_total', ({ value }) => value > 0.5),
    message: 'Tenant {tenant} is at its {resource} quota: see `flockmq quotas {tenant}`, and raise the limit',
  },
  FlockmqConnectorDown: {
    part: 'connectors',
    when: gauge('connector_connected', ({ value }) => value === 0),
    message:
      'Connector {connector} of tenant {tenant} is not delivering: `flockmq connectors show {connector} --tenant {tenant}` has its state and its last error',
  },
  FlockmqConnectorInboundRefused: {
    part: 'connectors',
    when: gauge('connector_inbound_refused'),
    message:
      'The external system refuses an inbound mapping of connector {connector} of tenant {tenant}: `flockmq connectors show {connector} --tenant {tenant}` names its filter or topic',
  },
  FlockmqConnectorStalled: {
    part: 'connectors',
    isCritical: true,
    when: gauge(
      'connector_oldest_message_age_seconds',
      ({ labels, value }, { now }) => value > 300 && now.value('connector_paused', connectorOf(labels)) !== 1,
      'connector_paused',
    ),
    message:
      'The oldest message of connector {connector} of tenant {tenant} has waited {value} s: check that its target is up and keeps pace',
  },
  FlockmqConnectorBacklogFull: {
    part: 'connectors',
    isCritical: true,
    when: either(fullBacklog('messages'), fullBacklog('bytes')),
    message:
      'The backlog of connector {connector} of tenant {tenant} is over 80 % full: resume the connector, repair its target, or raise its backlog limits',
  },
  FlockmqConnectorBacklogUnknown: {
    part: 'connectors',
    when: gauge('connector_backlog_readable', ({ value }) => value === 0),
    message:
      'The backlog of connector {connector} of tenant {tenant} cannot be read: check the inbox ranges with `flockmq ranges`',
  },
  FlockmqStreamNotRecording: {
    part: 'streams',
    isCritical: true,
    when: events('stream_failed_total'),
    message:
      'Stream {stream} of tenant {tenant} failed to record {value:message} {period} ({reason}): raise streamBytesMax for a quota, or else check `flockmq ranges`',
  },
  FlockmqStreamReaderMissed: {
    part: 'streams',
    when: events('stream_reader_missed_total'),
    message:
      'A reader of stream {stream} of tenant {tenant} fell behind the retention {period}: speed up the client that the log names, or lengthen the retention',
  },
}

/** Finds the queues that are nearly full, or will be full in ten minutes. */
function fillingQueues({ now, before }: Observation): Match[] {
  return now.series('queue_fill_ratio').flatMap(({ labels, value }) => {
    if (value > 0.8) return { labels, value }
    const perMs = (value - (before.value('queue_fill_ratio', labels) ?? value)) / (now.atMs - before.atMs)
    return value > 0.2 && value + 600_000 * perMs > 1 ? { labels, value, isUncertain: true } : []
  })
}

/** Returns the most frequent reason, if more connections are refused than accepted. */
function refusedLogins(seen: Observation): Match[] {
  const refused = ratesOf('mqtt_connections_refused_total', seen).sort((a, b) => b.value - a.value)
  return sumOf(refused) > 1 + sumOf(ratesOf('mqtt_connections_opened_total', seen)) ? refused.slice(0, 1) : []
}

function fullBacklog(unit: 'messages' | 'bytes'): Condition {
  const limit = `connector_backlog_limit_${unit}`
  return gauge(
    `connector_backlog_${unit}`,
    ({ labels, value }, { now }) => value > 0.8 * (now.value(limit, connectorOf(labels)) ?? Infinity),
    limit,
  )
}

function connectorOf({ partition: _partition, ...labels }: MetricLabels): MetricLabels {
  return labels
}
