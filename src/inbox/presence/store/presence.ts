/**
 * Records a client's presence in the command that attaches or detaches its session. Like a will, a state is announced
 * to the range leader again and again until a command confirms its publication. A newer state replaces an unpublished one.
 *
 * A version is at least the time of its log entry in 1/1024 ms. That time never goes back, also across splits and
 * merges, so versions keep rising after the record has been deleted.
 */

import { VARINT } from '../../../base/bytes/fields.ts'
import type { OfflineReason } from '../../../domain/presence.ts'
import type { Session } from '../../sessions/store/session-record.ts'
import type { Keyed, Status } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { arm, type DueCommand, disarm } from '../../timers/store/timers.ts'
import type { PresenceRecord } from './presence-record.ts'

export const PRESENCE_COMMANDS = { 'presence-published': defineCommand(32, presencePublished, { version: VARINT }) }

/** A state whose publication is not confirmed within this time is announced again. */
export const PRESENCE_RETRY_MS = 15_000
/** The end of a connection that was taken over is announced after this delay, so that the new one can supersede it. */
const TAKEOVER_MS = 2_000
/** A published offline state is kept this long, so that it can be repeated after a late publication of an older one. */
export const LINGER_MS = 300_000

export function recordOnline(txn: InboxTxn, inbox: InboxState, session: Session, retentionSeconds: number): void {
  session.hasPresence = true
  announce(txn, inbox, nextRecord(txn, inbox, { user: session.user, reason: null, retentionSeconds }))
}

/** Does nothing unless the session's connection was recorded as online. The caller must store or delete the session. */
export function recordOffline(txn: InboxTxn, inbox: InboxState, session: Session, reason: OfflineReason): void {
  if (!session.hasPresence) return
  session.hasPresence = false
  const { user, retentionSeconds } = inbox.presence.get()!
  const record = nextRecord(txn, inbox, { user, reason, retentionSeconds })
  if (reason === 'taken-over') store(txn, inbox, record, txn.nowMs + TAKEOVER_MS)
  else announce(txn, inbox, record)
}

/** Confirms that a state is retained and has been routed to its subscribers. */
function presencePublished(txn: InboxTxn, { key, version }: Keyed & { version: number }): Status {
  const inbox = txn.inbox(key)
  const record = inbox.presence.get()
  if (record === null) return 'none'
  if (record.version === version) {
    if (record.isPublished) return 'none'
    store(txn, inbox, { ...record, isPublished: true }, record.reason === null ? 0 : txn.nowMs + LINGER_MS)
    return 'done'
  }
  // A deposed leader has published an older state after the current one. A subscriber that arrived in between, and
  // gets no retained messages, has seen only the older one.
  if (record.isPublished) announce(txn, inbox, record)
  return 'none'
}

export function presenceDue(txn: InboxTxn, inbox: InboxState, { dueMs }: DueCommand): Status {
  const record = inbox.presence.get()
  if (record?.dueMs !== dueMs) return 'done'
  if (record.isPublished) inbox.presence.set(null)
  else announce(txn, inbox, record)
  return 'done'
}

function nextRecord(
  txn: InboxTxn,
  inbox: InboxState,
  { user, reason, retentionSeconds }: Pick<PresenceRecord, 'user' | 'reason' | 'retentionSeconds'>,
): PresenceRecord {
  const version = Math.max((inbox.presence.get()?.version ?? 0) + 1, txn.nowMs * 1_024)
  return { version, timeMs: txn.nowMs, user, reason, retentionSeconds, isPublished: false, dueMs: 0 }
}

function announce(txn: InboxTxn, inbox: InboxState, record: PresenceRecord): void {
  store(txn, inbox, { ...record, isPublished: false }, txn.nowMs + PRESENCE_RETRY_MS)
  txn.effects.push({ type: 'presence', name: inbox.name, record })
}

/** Stores the record, and moves its timer to `dueMs`. */
function store(txn: InboxTxn, inbox: InboxState, record: PresenceRecord, dueMs: number): void {
  const before = inbox.presence.get()?.dueMs ?? 0
  if (before > 0) disarm(txn, { dueMs: before, kind: 'presence', number: 0, start: inbox.key })
  if (dueMs > 0) arm(txn, { dueMs, kind: 'presence', number: 0, start: inbox.key })
  inbox.presence.set({ ...record, dueMs })
}
