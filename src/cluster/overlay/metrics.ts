import type { MetricSink } from '../../base/metrics.ts'
import type { OverlayCore } from './core/index.ts'

export function collectOverlay(core: OverlayCore, metadataMalformed: number, sink: MetricSink): void {
  const { counters, sizes } = core
  const counter = (name: string, help: string, value: number, labels?: { [name: string]: string }) =>
    sink.counter(`flockmq_overlay_${name}_total`, help, value, labels)
  sink.gauge('flockmq_overlay_hosts', 'Other nodes whose overlay entries are replicated on this node.', core.hosts)
  sink.gauge(
    'flockmq_overlay_entries',
    'Overlay entries (agent memberships and keys) of all nodes, including tombstones.',
    sizes.entries,
  )
  sink.gauge('flockmq_overlay_entry_bytes', 'Size of the overlay entries of all nodes.', sizes.bytes)
  sink.gauge(
    'flockmq_overlay_hints',
    'Entries in the shared last-writer-wins hint map, including tombstones.',
    sizes.hints,
  )

  counter('payloads_sent', 'Overlay payloads sent to other nodes.', counters.payloadsSent)
  counter('payload_sent_bytes', 'Bytes of overlay payloads sent to other nodes.', counters.payloadBytesSent)
  counter('payloads_received', 'Overlay payloads received from other nodes.', counters.payloadsReceived)
  counter(
    'payload_received_bytes',
    'Bytes of overlay payloads received from other nodes.',
    counters.payloadBytesReceived,
  )
  counter('digests_sent', 'Anti-entropy digests sent.', counters.digestsSent)
  counter('deltas_sent', 'Anti-entropy deltas sent.', counters.deltasSent)
  counter('entries_sent', 'Overlay entries sent in deltas.', counters.entriesSent)
  counter('entries_applied', 'Received overlay entries that were new to this node.', counters.entriesApplied)
  counter('hints_sent', 'Shared hints sent to other nodes.', counters.hintsSent)
  counter('hints_applied', 'Writes applied to the shared hint map, including local ones.', counters.hintsApplied)
  counter('hints_evicted', 'Shared hints evicted before their expiry because the map was full.', counters.hintsEvicted)
  counter('resets', 'Full resynchronizations of the entries of another node after a missed deletion.', counters.resets)
  counter(
    'refutations',
    'Times that a peer claimed a version of the local entries that this node never wrote.',
    counters.refutations,
  )

  const refused = 'Received overlay payloads, deltas and hints that were dropped, by reason.'
  const reasons: [string, number][] = [
    ['malformed', counters.malformed],
    ['malformed_metadata', metadataMalformed],
    ['stranger', counters.fromNonMembers],
    ['unknown_message', counters.unknownMessages],
    ['unknown_life', counters.foreignDeltas],
    ['known_already', counters.staleDeltas],
    ['gap', counters.gaps],
    ['limit', counters.refusedDeltas],
    ['too_many_hosts', counters.hostsRefused],
    ['hint_ahead', counters.hintsAhead],
    ['hint_over', counters.hintsLate],
  ]
  for (const [reason, value] of reasons) counter('refused', refused, value, { reason })
}
