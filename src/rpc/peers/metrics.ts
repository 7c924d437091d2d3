import type { MetricSink } from '../../base/metrics.ts'
import type { LinkKind, LinkState } from '../contract.ts'
import type { LinkMetrics } from '../link/core/index.ts'

const KINDS: readonly LinkKind[] = ['raft', 'deliveries', 'bulk']
const STATES: readonly LinkState[] = ['idle', 'connecting', 'open', 'waiting', 'refused']

interface LinkStatistics {
  meters: { readonly [Kind in LinkKind]: LinkMetrics }
  outgoing: readonly { kind: LinkKind; state: LinkState; bufferedBytes: number; pending: number }[]
  incoming: { open: number; pending: number; bufferedBytes: number }
  counts: { unreadable: number; unknown: number; unanswered: number }
  localCalls: number
}

export function collectLinks(sink: MetricSink, statistics: LinkStatistics): void {
  for (const kind of KINDS) {
    const links = statistics.outgoing.filter((link) => link.kind === kind)
    for (const state of STATES) {
      const count = links.filter((link) => link.state === state).length
      sink.gauge('flockmq_rpc_links', 'Outgoing RPC links, by kind and state.', count, { kind, state })
    }
    const buffered = links.reduce((sum, link) => sum + link.bufferedBytes, 0)
    sink.gauge(
      'flockmq_rpc_buffered_bytes',
      'Bytes on outgoing RPC links that are unsent or unacknowledged.',
      buffered,
      { kind },
    )
    const pending = links.reduce((sum, link) => sum + link.pending, 0)
    sink.gauge('flockmq_rpc_calls_pending', 'Outgoing RPC calls that are waiting for a response.', pending, { kind })
    collectMeters(sink, statistics.meters[kind], { kind })
  }
  const { incoming, counts, localCalls } = statistics
  sink.gauge('flockmq_rpc_incoming_links', 'Authenticated RPC connections from other nodes.', incoming.open)
  sink.gauge(
    'flockmq_rpc_incoming_calls_pending',
    'RPC calls from other nodes that are being served.',
    incoming.pending,
  )
  sink.gauge(
    'flockmq_rpc_incoming_buffered_bytes',
    'Bytes of RPC responses that are unsent or unacknowledged.',
    incoming.bufferedBytes,
  )
  sink.counter('flockmq_rpc_local_calls_total', 'RPC calls that this node made to itself.', localCalls)
  const help = 'RPC messages that could not be handled, by reason.'
  for (const [reason, count] of Object.entries(counts)) {
    sink.counter('flockmq_rpc_errors_total', help, count, { reason })
  }
}

function collectMeters(sink: MetricSink, meters: LinkMetrics, labels: { kind: LinkKind }): void {
  const count = (name: string, help: string, value: number, more: { [name: string]: string } = {}) =>
    sink.counter(`flockmq_rpc_${name}_total`, help, value, { ...labels, ...more })
  count('frames_sent', 'RPC frames sent, including resent ones.', meters.framesSent)
  count('frames_received', 'RPC frames received, excluding duplicates.', meters.framesReceived)
  count('bytes_sent', 'Bytes of RPC frames sent, including headers.', meters.bytesSent)
  count('bytes_received', 'Bytes of RPC frame bodies received.', meters.bytesReceived)
  count('messages_sent', 'RPC messages sent.', meters.messagesSent)
  count('messages_received', 'RPC messages received.', meters.messagesReceived)
  count('frames_resent', 'RPC frames sent again after a reconnect.', meters.framesResent)
  count('frames_duplicate', 'Duplicate RPC frames that were dropped.', meters.framesDuplicate)
  count(
    'acks_alone',
    'RPC acknowledgements and pings sent as separate packets, because there was no data to send with them.',
    meters.acksAlone,
  )
  count('connections_opened', 'RPC connections that completed the handshake.', meters.connectionsOpened)
  count('connections_broken', 'Established RPC connections that closed or broke.', meters.connectionsBroken)
  count('attempts_failed', 'RPC connection attempts that failed.', meters.attemptsFailed)
  count(
    'violations',
    'Malformed or unexpected RPC packets, including those from unauthenticated peers.',
    meters.violations,
  )
  count('refusals', 'RPC handshakes that were refused.', meters.refusals)
  count(
    'sessions_lost',
    'RPC sessions with other nodes that were discarded because the peer restarted, lost its session state or was removed.',
    meters.sessionsLost,
  )
  const discarded =
    'RPC messages discarded because the peer node lost its link session or the send buffer was full, by reason.'
  count('messages_dropped', discarded, meters.messagesDiscarded, { reason: 'session-lost' })
  count('messages_dropped', discarded, meters.messagesRefused, { reason: 'buffer-full' })
  count(
    'bytes_discarded',
    'Bytes of RPC frame bodies discarded because the link session with the peer node was lost.',
    meters.bytesDiscarded,
  )
  sink.histogram('flockmq_rpc_batch_messages', 'Number of messages per RPC frame.', meters.batchMessages, labels)
  const queued = 'Time from queuing the first message of an RPC frame until the frame was sent.'
  sink.histogram('flockmq_rpc_queue_seconds', queued, meters.queueSeconds, labels)
}
