import type { MetricSink } from '../../base/metrics.ts'
import type { InboxStats } from '../../inbox/contract.ts'
import { reconcileInboxes } from '../../inbox/reconcile/inbox.ts'
import { nameInboxRecord } from '../../inbox/reconcile/names.ts'
import { restoreInboxes, withoutAcknowledgements } from '../../inbox/reconcile/restore.ts'
import { inboxCoprocessor } from '../../inbox/store/coprocessor.ts'
import { isSessionOrMessageKey } from '../../inbox/store/schema.ts'
import type { FeatureDescriptor } from '../descriptor.ts'
import { INBOX_BACKUP } from './backup/index.ts'
import { INBOX_SALVAGE } from './salvage.ts'

export const inboxFeature = {
  keySpace: {
    name: 'inbox',
    nameRecord: nameInboxRecord,
    salvage: INBOX_SALVAGE,
    afterLostEntry: withoutAcknowledgements,
    reconcile: reconcileInboxes,
    restore: restoreInboxes,
    isUserData: isSessionOrMessageKey,
    deferring: inboxCoprocessor,
  },
  backup: INBOX_BACKUP,
  open: ({ inbox, ledIds }) => ({
    tenantData: inbox.tenantInboxes,
    collect: (sink) => collect(sink, inbox.stats(ledIds('inbox'))),
  }),
} satisfies FeatureDescriptor

function collect(sink: MetricSink, sessions: InboxStats): void {
  sink.gauge('flockmq_inbox_sessions', 'Persistent sessions in ranges that this node leads', sessions.sessions)
  sink.gauge('flockmq_inbox_attached', 'Persistent sessions with a connected client', sessions.attached)
  sink.gauge('flockmq_inbox_queued_messages', 'Messages in session queues', sessions.queuedMessages)
  sink.gauge('flockmq_inbox_queued_bytes', 'Bytes in session queues', sessions.queuedBytes)
  sink.counter('flockmq_inbox_inserts_total', 'Messages added to session queues', sessions.inserts)
  sink.counter('flockmq_inbox_drops_total', 'Messages dropped from session queues', sessions.drops)
  sink.counter('flockmq_inbox_wills_total', 'Wills published', sessions.willsFired)
  sink.gauge(
    'flockmq_inbox_feeds_watching',
    'Sessions connected to this node whose queued messages come from another node',
    sessions.watching,
  )
  sink.gauge(
    'flockmq_inbox_feeds_watched',
    'Sessions connected to other nodes whose queued messages come from this node',
    sessions.watched,
  )
  sink.counter(
    'flockmq_inbox_pushed_total',
    'Queued messages sent to the nodes that their clients are connected to',
    sessions.pushed,
  )
  sink.counter(
    'flockmq_inbox_malformed_total',
    'Malformed messages received while streaming session queues between nodes',
    sessions.malformed,
  )
  sink.gauge(
    'flockmq_node_leases',
    'Node leases held that allow this node to serve persistent sessions, one per range (shard) of the session store',
    sessions.leasesHeld,
  )
  const closedHelp =
    'Connections closed because this node lacked the node lease that allows it to serve their persistent sessions'
  sink.counter('flockmq_node_lease_closed_total', closedHelp, sessions.leaseClosed)
  sink.counter(
    'flockmq_node_held_for_gone_total',
    'Times that other nodes treated this node as failed and barred it from serving its persistent sessions',
    sessions.selfFenced,
  )
  sink.counter(
    'flockmq_inbox_fences_total',
    'Nodes that this node, as a range leader, treated as failed and barred from serving their persistent sessions',
    sessions.fences,
  )
  const fencedHelp = 'Persistent sessions marked offline because the node that served them failed or restarted'
  sink.counter('flockmq_inbox_fenced_sessions_total', fencedHelp, sessions.fencedSessions)
}
