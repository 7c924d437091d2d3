import type { MetricSink } from '../../../base/metrics.ts'
import type { Underlay } from '../core/index.ts'
import type { ShellCounters } from './counters.ts'

/** Reports the metrics of the SWIM membership layer. */
export function collectUnderlay(core: Underlay, shell: ShellCounters, sink: MetricSink): void {
  collectHosts(core, sink)
  collectTraffic(core, sink)
  collectRefusals(core, shell, sink)
}

function collectHosts(core: Underlay, sink: MetricSink): void {
  const { counters } = core
  sink.gauge(
    'flockmq_cluster_member',
    '1 if this node has joined a cluster, otherwise 0.',
    core.cluster === null ? 0 : 1,
  )
  sink.gauge(
    'flockmq_cluster_health_score',
    'Lifeguard local health score, from 0 (healthy) to 7 (this node is slow or loses packets).',
    core.healthScore,
  )
  sink.gauge('flockmq_cluster_gossip_queue', 'Membership updates that are queued for gossip.', core.gossipQueued)
  for (const [state, value] of [
    ['suspect', counters.suspected],
    ['dead', counters.died],
    ['stopped', counters.stopped],
    ['left', counters.left],
  ] as const) {
    sink.counter(
      'flockmq_cluster_state_changes_total',
      'Membership state changes of other nodes, by the new state.',
      value,
      {
        state,
      },
    )
  }
  sink.counter(
    'flockmq_cluster_refutations_total',
    'Times that this node refuted a false report that it is suspect or dead.',
    counters.refutations,
  )
  sink.counter(
    'flockmq_cluster_stalls_total',
    'Stalls of this process that delayed the membership protocol.',
    counters.stalls,
  )
  sink.counter(
    'flockmq_cluster_stall_seconds_total',
    'Total duration of the process stalls that delayed the membership protocol.',
    counters.stallMs / 1_000,
  )
}

function collectTraffic(core: Underlay, sink: MetricSink): void {
  const { counters } = core
  sink.histogram(
    'flockmq_cluster_probe_seconds',
    'Round-trip time of failure detection probes sent directly to other nodes.',
    counters.probeSeconds,
  )
  sink.counter('flockmq_cluster_probes_total', 'Failure detection probes sent to other nodes.', counters.probes)
  sink.counter(
    'flockmq_cluster_probes_failed_total',
    'Failure detection probes that got no direct, indirect or TCP acknowledgement.',
    counters.probesFailed,
  )
  sink.counter(
    'flockmq_cluster_probes_indirect_total',
    'Requests to other nodes to probe a node that did not respond to this one.',
    counters.indirectProbes,
  )
  sink.counter(
    'flockmq_cluster_probes_tcp_total',
    'Probes acknowledged only over TCP, which suggests that UDP is blocked.',
    counters.probesByTcp,
  )
  for (const [transport, direction, value] of [
    ['udp', 'sent', counters.datagramBytesSent],
    ['udp', 'received', counters.datagramBytesReceived],
    ['tcp', 'sent', counters.exchangeBytesSent],
    ['tcp', 'received', counters.exchangeBytesReceived],
  ] as const) {
    const help = 'Bytes of gossip traffic, including probes and gossiped state, before encryption.'
    sink.counter('flockmq_cluster_gossip_bytes_total', help, value, { transport, direction })
  }
  for (const [direction, datagrams, payloads] of [
    ['sent', counters.datagramsSent, counters.payloadsSent],
    ['received', counters.datagramsReceived, counters.payloadsReceived],
  ] as const) {
    sink.counter('flockmq_cluster_datagrams_total', 'Gossip datagrams, by direction.', datagrams, { direction })
    const help = 'Messages with gossiped state (service registrations and keys), by direction.'
    sink.counter('flockmq_cluster_payloads_total', help, payloads, { direction })
  }
  sink.counter('flockmq_cluster_exchanges_total', 'Gossip exchanges started over TCP.', counters.exchangesOpened)
  sink.counter(
    'flockmq_cluster_exchanges_failed_total',
    'Gossip exchanges over TCP that got no response.',
    counters.exchangesFailed,
  )
}

function collectRefusals(core: Underlay, shell: ShellCounters, sink: MetricSink): void {
  const { counters } = core
  for (const [reason, value] of [
    ['plain', shell.plain],
    ['encrypted', shell.encrypted],
    ['undecryptable', shell.undecryptable],
    ['replayed', shell.replayed],
    ['oversized', shell.oversized + counters.oversized],
    ['other-version', counters.otherVersion],
    ['malformed', counters.malformed],
    ['foreign-name', counters.foreignName],
    ['foreign-cluster', counters.foreignCluster],
    ['unknown-message', counters.unknownMessages],
  ] as const) {
    sink.counter(
      'flockmq_cluster_packets_refused_total',
      'Gossip packets and messages that were dropped, by reason.',
      value,
      { reason },
    )
  }
  for (const [what, value] of [
    ['host', counters.membersRefused],
    ['relay', counters.relaysRefused],
    ['exchange', counters.exchangesRefused + shell.exchangesRefused],
    ['payload', counters.payloadsDropped],
    ['connection', shell.connectionsRefused],
    ['connection-overdue', shell.connectionsOverdue],
    ['connection-broken', shell.connectionsBroken],
    ['send', shell.sendFailures],
    ['lookup', shell.lookupsFailed],
  ] as const) {
    sink.counter(
      'flockmq_cluster_refused_total',
      'Operations of the gossip membership protocol that failed or were refused at a limit, by kind.',
      value,
      { what },
    )
  }
}
