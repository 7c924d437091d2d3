/** Counts and deletes a tenant's inboxes. A deletion publishes no will or presence state, and reports no drop. */

import { unreachable } from '../../../base/assert.ts'
import { laterStart } from '../../../kv/engine/bytes.ts'
import type { Span } from '../../../kv/engine/engine.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { partIn, type StepResponse, type TenantRemover } from '../../../kv/range/tenant-removal.ts'
import { QUEUE_RECORD, storedBytes, storedMessages } from '../../queue/store/queue-record.ts'
import { countSession, SESSION_RECORD } from '../../sessions/store/session-record.ts'
import { defineCommand } from '../../store/definition.ts'
import type { Effect } from '../../store/effects.ts'
import { readRecord } from '../../store/records.ts'
import { scanInboxes } from '../../store/scan.ts'
import { after, isConnectorStart, isTransientMember, rangeMetadataEnd } from '../../store/schema.ts'
import { InboxTxn } from '../../store/transaction.ts'
import { disarm, timersOf } from '../../timers/store/timers.ts'

export const TENANT_COMMANDS = {
  /** `withTenantRemoval` takes this command out of its batch, and applies it with {@link INBOX_REMOVER}. */
  'remove-tenant': defineCommand(51, (_, command): StepResponse => unreachable(command as never), {}),
}
export const TENANT_QUERIES = { 'count-tenant': { read: countTenant } }

/** Deletes some of a tenant's inboxes, from `key` on (since 0.6.0). */
export interface RemoveTenantCommand {
  type: 'remove-tenant'
  key: Uint8Array
}

export interface TenantCountResult {
  type: 'count-tenant'
  sessions: number
  messages: number
  next: Uint8Array | null
}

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
    if (queue?.messages) txn.effects.push({ type: 'deleted-with-tenant', key: inbox.key, count: queue.messages })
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

/** Counts some of a tenant's inboxes, from `key` on. */
function countTenant(request: { key: Uint8Array }, reader: Reader, { boundary }: QueryContext): TenantCountResult {
  const { span, next } = partIn(boundary, restOfTenant(request.key))
  const count = { sessions: 0, attached: 0, messages: 0 }
  let left = COUNTED_MAX
  const stoppedAt = scanInboxes(reader, span, (key) => {
    if (left-- === 0) return false
    const [session, queue] = [readRecord(reader, key, SESSION_RECORD), readRecord(reader, key, QUEUE_RECORD)]
    if (session !== null && !isConnectorStart(key)) countSession(count, session, 1)
    if (queue !== null) count.messages += storedMessages(queue)
    return true
  })
  return { type: 'count-tenant', sessions: count.sessions, messages: count.messages, next: stoppedAt ?? next }
}

function restOfTenant(key: Uint8Array): Span {
  return { start: key, end: after(key.subarray(0, key.indexOf(0) + 1)) }
}
