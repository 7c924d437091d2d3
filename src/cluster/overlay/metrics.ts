import type { MetricSink } from '../../base/metrics.ts'
import type { OverlayCore } from './core/index.ts'

export function collectOverlay(core: OverlayCore, metadataMalformed: number, sink: MetricSink): void {
  const { counters, sizes } = core
  const counter = (name: string, help: string, value: number, labels?: { [name: string]: string }) =>
    sink.counter(`flockmq_overlay_${name}_total`, help, value, labels)
  sink.gauge('flockmq_overlay_hosts', 'Number of other nodes whose gossiped state this node has a copy of.', core.hosts)
  sink.gauge(
    'flockmq_overlay_entries',
    'Gossiped state entries (service registrations and keys) of all nodes, including tombstones.',
    sizes.entries,
  )
  sink.gauge('flockmq_overlay_entry_bytes', 'Size of the gossiped state entries of all nodes.', sizes.bytes)
  sink.gauge(
    'flockmq_overlay_hints',
    'Entries in the gossiped last-writer-wins map of expiring values (hints), including tombstones.',
    sizes.hints,
  )

  counter('payloads_sent', 'Messages with gossiped state sent to other nodes.', counters.payloadsSent)
  counter('payload_sent_bytes', 'Bytes of gossiped state sent to other nodes.', counters.payloadBytesSent)
  counter('payloads_received', 'Messages with gossiped state received from other nodes.', counters.payloadsReceived)
  counter('payload_received_bytes', 'Bytes of gossiped state received from other nodes.', counters.payloadBytesReceived)
  counter(
    'digests_sent',
    'Version summaries (anti-entropy digests) sent so that other nodes can detect missing gossiped state.',
    counters.digestsSent,
  )
  counter(
    'deltas_sent',
    'Batches of gossiped state changes (anti-entropy deltas) sent to other nodes.',
    counters.deltasSent,
  )
  counter('entries_sent', 'Gossiped state entries sent to other nodes in anti-entropy deltas.', counters.entriesSent)
  counter('entries_applied', 'Received gossiped state entries that were new to this node.', counters.entriesApplied)
  counter(
    'hints_sent',
    'Entries of the gossiped key-value map (last writer wins) that were sent to other nodes.',
    counters.hintsSent,
  )
  counter(
    'hints_applied',
    'Writes applied to the gossiped last-writer-wins map, including local ones.',
    counters.hintsApplied,
  )
  counter(
    'hints_evicted',
    'Entries evicted from the gossiped last-writer-wins map before their expiry because it was full.',
    counters.hintsEvicted,
  )
  counter(
    'resets',
    'Times that this node reloaded all gossiped state of another node because it had missed a deletion.',
    counters.resets,
  )
  counter(
    'refutations',
    "Times that a peer claimed a newer version of this node's gossiped state than this node has written.",
    counters.refutations,
  )

  const refused = 'Received gossiped state updates that were dropped, by reason.'
  const reasons: [string, number][] = [
    ['malformed', counters.malformed],
    ['malformed_metadata', metadataMalformed],
    ['stranger', counters.fromNonMembers],
    ['unknown_message', counters.unknownMessages],
    ['unknown_life', counters.foreignDeltas],
    ['known_already', counters.staleDeltas],
    ['gap', counters.gaps],
    ['limit', counters.refusedDeltas],
    ['too_many_hosts', counters.membersRefused],
    ['hint_ahead', counters.hintsAhead],
    ['hint_over', counters.hintsLate],
  ]
  for (const [reason, value] of reasons) counter('refused', refused, value, { reason })
}
