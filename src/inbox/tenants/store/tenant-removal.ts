/** Counts and deletes a tenant's inboxes. A deletion publishes no will or presence state, and reports no drop. */
import { laterStart } from '../../../kv/engine/bytes.ts'
import type { Span } from '../../../kv/engine/engine.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { partIn, type TenantRemover } from '../../../kv/range/tenant-removal.ts'
import type { Effect, RemoveTenantCommand, TenantCountResult } from '../../store/command.ts'
import { countSession, decodeQueueState, decodeSession, storedBytes, storedMessages } from '../../store/records.ts'
import { scanInboxes } from '../../store/scan.ts'
import {
  after,
  isConnectorStart,
  isTransientMember,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  rangeMetadataEnd,
  withKind,
} from '../../store/schema.ts'
import { InboxTxn } from '../../store/transaction.ts'
import { disarm, timersOf } from '../../timers/store/timers.ts'

/** The inboxes of one command and of one query. Their queues are not read, so they may have any length. */
const REMOVED_MAX = 64
const COUNTED_MAX = 256

export const INBOX_REMOVER: TenantRemover<RemoveTenantCommand, Effect> = {
  spanOf: ({ key }) => restOfTenant(key),
  remove(span, reader, context) {
    // If the range starts inside the tenant, its metadata has the tenant's prefix.
    const start = laterStart(span.start, rangeMetadataEnd(context.boundary.start))!
    const txn = new InboxTxn(reader, context)
    let left = REMOVED_MAX
    const stoppedAt = scanInboxes(reader, { start, end: span.end }, (key) => {
      if (left-- === 0) return false
      endInbox(txn, key)
      return true
    })
    txn.deleteRange(start, stoppedAt ?? span.end)
    return { ...txn.finish(), stoppedAt }
  },
}

/** Takes an inbox out of the timer index, the tenant's usage and the indexes in memory. */
function endInbox(txn: InboxTxn, key: Buffer): void {
  for (const timer of timersOf(txn, key)) disarm(txn, timer)
  const inbox = txn.inbox(key)
  const [session, queue, group] = [inbox.session.get(), inbox.queue.get(), inbox.group.get()]
  if (session !== null) {
    countSession(txn.count, session, -1)
    txn.count.subscriptions -= session.filters
    inbox.session.set(null)
  }
  if (group !== null) {
    if (inbox.partition === 0) txn.count.members -= group.members.filter((member) => !isTransientMember(member)).length
    inbox.group.set(null)
  }
  if (queue !== null) {
    txn.count.messages -= storedMessages(queue)
    txn.count.bytes -= storedBytes(queue)
    inbox.deleteQueue()
  }
}

export function countTenant(from: Uint8Array, reader: Reader, { boundary }: QueryContext): TenantCountResult {
  const { span, next } = partIn(boundary, restOfTenant(from))
  const count = { sessions: 0, attached: 0, messages: 0 }
  let left = COUNTED_MAX
  const stoppedAt = scanInboxes(reader, span, (key) => {
    if (left-- === 0) return false
    const [session, queue] = [KIND_SESSION, KIND_QUEUE_STATE].map((kind) => reader.get(withKind(key, kind)))
    if (session !== undefined && !isConnectorStart(key)) countSession(count, decodeSession(session), 1)
    if (queue !== undefined) count.messages += storedMessages(decodeQueueState(queue))
    return true
  })
  return { type: 'count-tenant', sessions: count.sessions, messages: count.messages, next: stoppedAt ?? next }
}

function restOfTenant(key: Uint8Array): Span {
  return { start: key, end: after(key.subarray(0, key.indexOf(0) + 1)) }
}
