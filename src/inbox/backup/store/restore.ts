/**
 * Restores sessions and queues from a backup.
 *
 * A queue is restored in several parts. Each queue stores a restore mark: the backup's id and the last entry restored
 * from it. A repeated part therefore changes nothing, even after its messages were delivered. Restored entries are
 * never dropped to meet a queue's limits.
 */

import { isShared } from '../../../domain/topic.ts'
import { within } from '../../../kv/engine/bytes.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { appendDeadLetter, openDeadLetterQueue } from '../../dead-letters/store/dead-letter-queue.ts'
import { putDeadLetter } from '../../dead-letters/store/dead-letters.ts'
import { assignAll } from '../../groups/store/group-assign.ts'
import {
  assignedTo,
  assignmentsOf,
  type GroupContext,
  orderingKeyIn,
  putReturned,
} from '../../groups/store/group-entries.ts'
import {
  decodeEntry,
  failureOf,
  isReleased,
  packetIdOf,
  qosOf,
  SEQUENCES_MAX,
} from '../../queue/store/queue-entry-codec.ts'
import { trackStored } from '../../queue/store/queue-expiry.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import { armExpiry, create, remove, subscriptionsOf } from '../../sessions/store/session.ts'
import { countSession, type Session, sessionEndMs } from '../../sessions/store/session-record.ts'
import { encodeSubscription } from '../../sessions/store/subscription-record.ts'
import type { InboxRef, Status } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import {
  isDeadLetterStart,
  isSessionStart,
  KIND_SESSION,
  PART_FILTER,
  partStart,
  textKey,
  withKind,
} from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { numbersOf } from '../../wills/store/will.ts'
import { RESTORE_RECORD, type RestoreMark } from './restore-mark.ts'
import { takePlace } from './restore-place.ts'
import type { RestoreCommand, RestoredEntry, RestoredSession, RestoreOutcome, RestoreResponse } from './types.ts'

/**
 * A session is restored from a backup in several parts, and its client cannot connect until the last part is stored. If
 * no further part arrives for this many ms, the client may connect anyway, so that an interrupted restore does not lock
 * it out.
 */
const HOLD_MS = 30_000
/**
 * A restored queue keeps its sequence numbers from the backup only if they start below this value. That leaves enough
 * numbers for later messages within JavaScript's safe integer range.
 */
const FIRST_SEQUENCE_MAX = 2 ** 48
const PACKET_IDS = SEQUENCES_MAX + 1

export function restore(txn: InboxTxn, command: RestoreCommand): RestoreResponse {
  const inbox = txn.inbox(command.key)
  if (isDeadLetterStart(inbox.key) && command.isFirst) openDeadLetterQueue(txn, inbox)
  if (!isSessionStart(inbox.key)) return respond(restoreShared(txn, inbox, command))
  const outcome = openSession(txn, inbox, command)
  if (outcome !== 'restored' && outcome !== 'replaced') return respond(outcome)
  const session = inbox.session.get()!
  const mark = inbox.restoreMark.get()!
  // Restore the backup's subscriptions only if the client has not connected to this session yet. It may have connected
  // after an interrupted restore, and the subscriptions that it made then must not be overwritten.
  const isUnused = session.attachment === 0
  if (isUnused) addSubscriptions(txn, inbox, session, command)
  const mayPack = command.extension?.mayPack === true
  for (const entry of takeNew(mark, command)) {
    if (isUnused) appendInPlace(txn, inbox, entry, mayPack)
    else append(txn, inbox, entry.value, mayPack)
  }
  inbox.restoreMark.set({ ...mark, heldUntilMs: isUnused ? Math.ceil(txn.nowMs) + HOLD_MS : 0 })
  if (!command.isLast) return respond(outcome)
  const unrouted = isUnused ? subscriptionsOf(txn, inbox, session).filter(({ position }) => position === undefined) : []
  if (unrouted.length === 0) complete(txn, inbox)
  return { type: 'restored', outcome, incarnation: session.incarnation, unrouted }
}

/**
 * The last step of restoring a session from a backup, after its subscriptions were added to the routing table. Marks
 * the session as complete, so that its client can connect.
 */
export function finishRestore(txn: InboxTxn, { key, incarnation }: InboxRef): Status {
  const inbox = txn.inbox(key)
  const session = inbox.session.get()
  if (session?.incarnation !== incarnation || inbox.restoreMark.get() === null) return 'none'
  const prefix = partStart(key, incarnation, PART_FILTER)
  for (const { filter, options, position } of session.attachment === 0 ? subscriptionsOf(txn, inbox, session) : []) {
    txn.put(textKey(prefix, filter), encodeSubscription(options, false, position))
  }
  complete(txn, inbox)
  return 'done'
}

/**
 * Predicts the outcome of restoring each session in `keys` from a backup, assuming that existing sessions are kept. It
 * changes nothing. It stops at the first key that belongs to another range, so the result may be shorter than `keys`.
 */
export function previewRestore(
  { keys, backup }: { keys: readonly Uint8Array[]; backup: string },
  reader: Reader,
  { boundary }: QueryContext,
): { type: 'preview-restore'; outcomes: RestoreOutcome[] } {
  const outcomes: RestoreOutcome[] = []
  for (const key of keys) {
    if (!within(key, boundary)) break
    const exists = reader.get(withKind(key, KIND_SESSION)) !== undefined
    const mark = exists ? readRecord(reader, key, RESTORE_RECORD) : null
    if (mark?.backup === backup) outcomes.push(mark.isComplete ? 'present' : 'restored')
    else outcomes.push(exists ? 'skipped' : 'restored')
  }
  return { type: 'preview-restore', outcomes }
}

/**
 * Whether a session in a backup has expired. If its client was connected when the backup was taken, the session expiry
 * interval counts from the time of the restore.
 */
export function hasExpired({ expirySeconds, disconnectedAtMs }: RestoredSession, nowMs: number): boolean {
  return sessionEndMs({ attached: false, expirySeconds, detachedAtMs: disconnectedAtMs ?? nowMs }) <= nowMs
}

function respond(outcome: RestoreOutcome): RestoreResponse {
  return { type: 'restored', outcome, incarnation: 0, unrouted: [] }
}

/**
 * Finds or creates the session into which a part of a backup is restored. The session already exists if an earlier part
 * of the same backup created it.
 */
function openSession(txn: InboxTxn, inbox: InboxState, command: RestoreCommand): RestoreOutcome {
  const { backup, session: given } = command
  const mark = inbox.restoreMark.get()
  if (mark?.backup === backup) return mark.isComplete ? 'present' : 'restored'
  if (given === null) return 'skipped'
  if (hasExpired(given, txn.nowMs)) return 'expired'
  const exists = inbox.session.get() !== null
  if (!command.isFirst || (exists && !command.replace)) return 'skipped'
  if (exists) removeReplaced(txn, command)
  const { user, address, protocol, expirySeconds, limits } = given
  const detachedAtMs = Math.min(given.disconnectedAtMs ?? txn.nowMs, txn.nowMs)
  const client = { user, address, protocol, expirySeconds, detachedAtMs, filtersMax: limits.filtersMax }
  const session = { ...create(txn, inbox, limits), ...client }
  if (given.ownsClientId) session.ownsClientId = true
  if (command.extension?.provider) session.limitsSource = command.extension.provider
  inbox.session.set(session)
  countSession(txn.count, session, 1)
  armExpiry(txn, inbox, session)
  if (given.receivedPacketIds.length > 0) {
    const numbers = numbersOf(inbox, session.incarnation)
    numbers.received = given.receivedPacketIds.map((packetId) => ({ packetId, number: numbers.next++, refused: null }))
    inbox.numbers.set(numbers)
  }
  inbox.restoreMark.set(newMark(backup))
  return exists ? 'replaced' : 'restored'
}

/**
 * Removes a session, but leaves it in the groups that its replacement joins. Otherwise a group's queue would end with its
 * last member, and lose the messages that are newer than the backup.
 */
function removeReplaced(txn: InboxTxn, { key, subscriptions }: RestoreCommand): void {
  const kept = new Set(subscriptions.map(({ filter }) => filter).filter(isShared))
  const earlier = txn.effects.length
  remove(txn, { key, incarnation: null })
  for (const effect of txn.effects.slice(earlier)) {
    if (effect.type === 'ended') effect.subscriptions = effect.subscriptions.filter(({ filter }) => !kept.has(filter))
  }
}

function newMark(backup: string): RestoreMark {
  return { backup, sequence: 0, heldUntilMs: 0, isComplete: false }
}

function complete(txn: InboxTxn, inbox: InboxState): void {
  inbox.restoreMark.set({ ...inbox.restoreMark.get()!, heldUntilMs: 0, isComplete: true })
  if (!inbox.session.get()!.attached) txn.effects.push({ type: 'freed', name: inbox.name })
}

function addSubscriptions(txn: InboxTxn, inbox: InboxState, session: Session, command: RestoreCommand): void {
  const prefix = partStart(inbox.key, session.incarnation, PART_FILTER)
  for (const { filter, options, position } of command.subscriptions) {
    const key = textKey(prefix, filter)
    if (txn.get(key) !== undefined) continue
    txn.put(key, encodeSubscription(options, true, position))
    session.filters++
    txn.count.subscriptions++
  }
  inbox.session.set(session)
}

/**
 * Returns the queued messages in a restore command that have not been restored yet. `mark` holds the last restored
 * sequence number, and is advanced past the returned messages.
 */
function takeNew(mark: RestoreMark, { entries }: RestoreCommand): RestoredEntry[] {
  const fresh = entries.filter(({ sequence }) => sequence > mark.sequence)
  mark.sequence = fresh.at(-1)?.sequence ?? mark.sequence
  return fresh
}

/**
 * Restores a queue entry into a session whose client has not connected since the restore began. An entry that was in
 * flight at the time of the backup keeps its packet id.
 */
function appendInPlace(
  txn: InboxTxn,
  inbox: InboxState,
  { sequence, packetId, value }: RestoredEntry,
  mayPack: boolean,
): void {
  const queue = inbox.queue.get()!
  if (queue.tail === 0 && sequence < FIRST_SEQUENCE_MAX) queue.tail = sequence - 1
  if (packetId !== 0) queue.tail += (packetId - packetIdOf(queue.tail + 1) + PACKET_IDS) % PACKET_IDS
  if (queue.messages === 0) {
    queue.head = queue.tail + 1
    queue.window = queue.sentUpTo = queue.tail
  }
  store(txn, inbox, queue, value, mayPack)
  if (packetId !== 0) queue.window = queue.sentUpTo = queue.tail
}

/**
 * Appends a queue entry from a backup to the queue, as a new, unsent message. A QoS 2 entry that is already in the
 * PUBREL phase no longer holds a message, so it is skipped.
 */
function append(txn: InboxTxn, inbox: InboxState, value: Uint8Array, mayPack: boolean): void {
  if (isReleased(value)) return
  const queue = inbox.queue.get()!
  const stored = store(txn, inbox, queue, value, mayPack)
  if (!queue.attached) return
  const entry = decodeEntry(queue.tail, qosOf(value) === 0 ? 0 : packetIdOf(queue.tail), false, stored)
  txn.effects.push({ type: 'grown', name: inbox.name, incarnation: queue.incarnation, entry, bytes: value.length })
}

/** @param mayPack must be false unless `sequence` is new */
function store(
  txn: InboxTxn,
  inbox: InboxState,
  queue: QueueState,
  value: Uint8Array,
  mayPack: boolean,
  sequence = ++queue.tail,
): Uint8Array {
  // Copy the encoded message before storing it, because it may be a view into the buffer of a Raft log entry.
  const copy = Buffer.from(value)
  const entries = inbox.entries(queue.incarnation)
  if (mayPack && !isReleased(copy)) entries.append(sequence, copy, false, true)
  else entries.put(sequence, copy)
  txn.addUsage(queue, 1, copy.length)
  trackStored(queue, sequence, copy)
  inbox.queue.set(queue)
  return copy
}

/**
 * Restores messages from a backup into any queue but a session's. They are skipped unless a first part has admitted the
 * backup, as the restore of a connector or of a group's member does.
 */
function restoreShared(txn: InboxTxn, inbox: InboxState, command: RestoreCommand): RestoreOutcome {
  const queue = inbox.queue.get()
  const stored = inbox.restoreMark.get()
  const mark = stored?.backup === command.backup ? stored : command.isFirst ? newMark(command.backup) : null
  if (queue === null || mark === null) return 'skipped'
  if (command.extension?.keepsPlaces && inbox.isGroup && mark.sequence === 0) mark.placedTo = 0
  const entries = takeNew(mark, command)
  inbox.restoreMark.set(mark)
  const mayPack = command.extension?.mayPack === true
  if (inbox.isGroup) appendToGroup(txn, { inbox, queue, group: inbox.group.get()! }, entries, mark, mayPack)
  else if (inbox.isConnector) for (const { value } of entries) append(txn, inbox, value, mayPack)
  else for (const { value } of entries) appendDeadLetter(txn, inbox, queue, value)
  return entries.length === 0 && command.entries.length > 0 ? 'present' : 'restored'
}

/**
 * Restores entries from a backup into a shared subscription's queue. A QoS 2 message that was in flight to a group
 * member is assigned to that member again. If the member is missing or has already reconnected, it is queued as a new
 * message instead.
 */
function appendToGroup(
  txn: InboxTxn,
  opened: GroupContext,
  entries: readonly RestoredEntry[],
  mark: RestoreMark,
  mayPack: boolean,
): void {
  const { inbox, queue, group } = opened
  const idsInUse = new Map<string, Set<number>>()
  const place = (wanted: number): number =>
    mark.placedTo === undefined ? ++queue.tail : (mark.placedTo = takePlace(txn, opened, wanted, mark.placedTo))
  for (const { sequence: wanted, member: name, packetId, value } of entries) {
    if (failureOf(value) !== undefined) {
      putDeadLetter(txn, opened, place(wanted), Buffer.from(value))
      continue
    }
    const member = packetId === 0 ? undefined : group.members.find((each) => each.inbox === name)
    if (member?.connection === '' && !idsInUse.has(name)) {
      idsInUse.set(name, new Set(assignedTo(opened, member).map((each) => each.packetId)))
    }
    const ids = idsInUse.get(name)
    if (member === undefined || ids === undefined || ids.has(packetId)) {
      if (isReleased(value)) continue
      const { tail } = queue
      const sequence = place(wanted)
      store(txn, inbox, queue, value, mayPack && sequence > tail, sequence)
      continue
    }
    ids.add(packetId)
    // This message is restored as already sent to a member of the shared subscription, so delivery will resume after
    // it. Mark earlier unsent messages for redelivery, or they would be skipped permanently.
    for (let sequence = Math.max(queue.window, queue.droppedTo) + 1; sequence <= queue.tail; sequence++) {
      const waiting = txn.entry(inbox, queue.incarnation, sequence)
      if (waiting !== undefined) putReturned(txn, opened, sequence, orderingKeyIn(group, waiting))
    }
    store(txn, inbox, queue, value, false, place(queue.tail + 1))
    queue.window = queue.tail
    assignmentsOf(opened, member).bind(queue.tail, packetId)
    member.assigned++
  }
  assignAll(txn, opened)
  inbox.queue.set(queue)
  inbox.group.set(group)
}
