/** The session lifecycle: attach, detach, removal and expiry. */

import type { InboxLimits, InboxSubscription } from '../../contract.ts'
import { admit, isFenced } from '../../fencing/store/fencing.ts'
import { recordOffline, recordOnline } from '../../presence/store/presence.ts'
import { newQueueState, type QueueState, toQueueLimits } from '../../queue/store/queue-record.ts'
import { applyLimits } from '../../queue/store/refusal.ts'
import { endGrace } from '../../queue/store/released-grace.ts'
import type { InboxRef, Keyed, Status } from '../../store/command.ts'
import type { EndedEffect } from '../../store/effects.ts'
import { after, PART_FILTER, partStart, partsBounds, textOf } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { arm, type DueCommand, disarm, nextIncarnation } from '../../timers/store/timers.ts'
import { hurryWills, numbersOf, settleWill, type WillMoment } from '../../wills/store/will.ts'
import { recordOrigin } from './limit-review.ts'
import { countSession, NEVER_SECONDS, type Session, sessionEndMs } from './session-record.ts'
import { decodeSubscription } from './subscription-record.ts'
import type { AttachCommand, AttachResponse, DetachCommand } from './types.ts'

/** The number of entries that an attach reserves for sending. */
export const FIRST_WINDOW = 64

/**
 * Returns how many unsent entries a connection may reserve. A full queue cannot drop reserved entries to make space, so
 * that is a quarter of its capacity.
 */
export function reservableOf(messagesMax: number): number {
  return Math.max(1, Math.floor(messagesMax / 4))
}

/**
 * Responds `fenced` if the requesting node has lost the right to hold sessions. Responds `held` while another node is
 * being told to close the session's connection, or while the session is being restored from a backup.
 */
export function attach(txn: InboxTxn, command: AttachCommand): AttachResponse | 'fenced' | 'held' | 'none' {
  if (!admit(txn, command.node, command.nodeIncarnation)) return 'fenced'
  const inbox = txn.inbox(command.key)
  inbox.session.loadWith(inbox.numbers)
  const before = inbox.session.get()
  if (before === null && inbox.isConnector) return 'none'
  if (before?.connection === command.connection) return attachResponse(txn, inbox, before, null, null)
  if (before?.attached && isHeldByOtherNode(txn, before, command)) {
    // The client is reconnecting, but its session still belongs to an old connection on another node. Ask that node to
    // close the old connection. This request may not reach it.
    claim(txn, inbox, before, command)
    txn.effects.push({ type: 'contended', node: before.node, incarnation: before.nodeIncarnation })
    return 'held'
  }
  if (before?.attachment === 0 && !command.cleanStart && isBeingRestored(txn, inbox)) return 'held'
  const previous = before?.attached ? { connection: before.connection, node: before.node } : null
  if (before !== null) recordOffline(txn, inbox, before, 'taken-over')
  let ended: AttachResponse['ended'] = null
  let session: Session
  if (before !== null && !isOver(before, command, txn.nowMs)) {
    resume(txn, inbox, before)
    session = { ...before, resumed: true }
  } else {
    if (before !== null) ended = replace(txn, inbox, before, command.cleanStart)
    session = create(txn, inbox, command.limits)
  }
  const isInherited = session.resumed && session.user !== command.user
  setOwner(txn, inbox, session, command)
  claim(txn, inbox, session, command)
  const response = attachResponse(txn, inbox, session, ended, previous)
  if (isInherited) response.isInherited = true
  if (before?.attached === false)
    for (const { owed } of response.subscriptions) if (owed) owed.sentUntilMs = Math.floor(before.detachedAtMs)
  return response
}

function isBeingRestored(txn: InboxTxn, inbox: InboxState): boolean {
  return txn.nowMs < (inbox.restoreMark.get()?.heldUntilMs ?? 0)
}

function claim(
  txn: InboxTxn,
  { name }: InboxState,
  { incarnation, attachment }: Session,
  { connection }: AttachCommand,
): void {
  txn.effects.push({ type: 'attached', name, incarnation, attachment, connection })
}

/**
 * Whether another node still has the right to serve this session. A new connection must then wait until that node
 * releases the session or is fenced (treated as failed).
 */
function isHeldByOtherNode(txn: InboxTxn, { node, nodeIncarnation }: Session, by: AttachCommand): boolean {
  return node !== by.node && !isFenced(txn, node, nodeIncarnation)
}

/**
 * Whether a connecting client must get a new session instead of its stored one. A session that has expired by `nowMs`
 * is not resumed, even if its expiry timer has not fired yet.
 */
function isOver(session: Session, command: AttachCommand, nowMs: number): boolean {
  return command.cleanStart || session.expirySeconds === 0 || sessionEndMs(session) <= nowMs
}

function resume(txn: InboxTxn, inbox: InboxState, session: Session): void {
  const elapsed = (inbox.will.get()?.dueMs ?? 0) > 0 && inbox.will.get()!.dueMs <= txn.nowMs
  const moment = session.attached ? 'taken-over' : elapsed ? 'delay-over' : 'returned'
  settleWill(txn, inbox, session.incarnation, { moment, expirySeconds: session.expirySeconds, cleanStart: false })
  disarmExpiry(txn, inbox, session)
  const queue = inbox.queue.get()!
  if (queue.keepsUp) endGrace(queue, isFenced(txn, session.node, session.nodeIncarnation))
  // The previous connection did not end in an orderly way, so it never reported which queued messages it had sent.
  // Assume that it sent all that it was allowed to. They are then resent with the DUP flag.
  if (session.attached) {
    queue.sentUpTo = Math.min(queue.window, queue.tail)
    delete session.overtakenAfter
  }
  inbox.queue.set(queue)
}

function replace(
  txn: InboxTxn,
  inbox: InboxState,
  session: Session,
  cleanStart: boolean,
): NonNullable<AttachResponse['ended']> {
  const over = !session.attached && sessionEndMs(session) <= txn.nowMs
  const moment = session.attached ? 'taken-over' : over ? 'ended' : 'returned'
  settleWill(txn, inbox, session.incarnation, { moment, expirySeconds: session.expirySeconds, cleanStart })
  const subscriptions = subscriptionsOf(txn, inbox, session)
  endSession(txn, inbox, session, 'replaced', subscriptions)
  return { incarnation: session.incarnation, subscriptions }
}

export function create(txn: InboxTxn, inbox: InboxState, limits: InboxLimits): Session {
  const incarnation = nextIncarnation(txn)
  inbox.queue.set(newQueueState(incarnation, toQueueLimits(limits)))
  return {
    incarnation,
    connection: '',
    attached: false,
    attachment: 0,
    resumed: false,
    node: '',
    nodeIncarnation: 0,
    user: '',
    address: '',
    protocol: 5,
    expirySeconds: 0,
    detachedAtMs: 0,
    filters: 0,
    filtersMax: 0,
  }
}

function setOwner(txn: InboxTxn, inbox: InboxState, session: Session, command: AttachCommand): void {
  countSession(txn.count, session, -1)
  session.connection = command.connection
  session.attached = true
  inbox.reportsHolders = true
  session.attachment++
  session.node = command.node
  session.nodeIncarnation = command.nodeIncarnation
  session.user = command.user
  if (command.ownsClientId) session.ownsClientId = true
  else if (session.ownsClientId) delete session.ownsClientId
  session.address = command.address
  session.protocol = command.protocol
  session.expirySeconds = command.expirySeconds
  session.detachedAtMs = 0
  session.filtersMax = command.limits.filtersMax
  if (command.presenceRetentionSeconds !== undefined)
    recordOnline(txn, inbox, session, command.presenceRetentionSeconds)
  countSession(txn.count, session, 1)
  inbox.session.set(session)
  const queue = inbox.queue.get()!
  queue.attached = true
  queue.trim = 0
  if (command.reportsLag) queue.keepsUp = true
  if (!inbox.isConnector) applyLimits(queue, command.limits)
  recordOrigin(txn, inbox, session, command.limits)
  queue.window =
    Math.max(queue.sentUpTo, queue.droppedTo, queue.head - 1) +
    Math.min(FIRST_WINDOW, reservableOf(queue.limits.messagesMax))
  inbox.queue.set(queue)
  if (command.will !== null) inbox.will.set({ dueMs: 0, ...command.will })
}

function attachResponse(
  txn: InboxTxn,
  inbox: InboxState,
  session: Session,
  ended: AttachResponse['ended'],
  previous: AttachResponse['previous'],
): AttachResponse {
  const attached: AttachResponse = {
    type: 'attached',
    incarnation: session.incarnation,
    attachment: session.attachment,
    sessionPresent: session.resumed,
    subscriptions: session.filters === 0 ? [] : subscriptionsOf(txn, inbox, session),
    received: receivedBy(inbox),
    ended,
    previous,
    tail: inbox.queue.get()!.tail,
  }
  if (inbox.numbers.get()?.firing.length) {
    attached.willPending = true
    hurryWills(txn, inbox)
  }
  return attached
}

export function detach(txn: InboxTxn, command: DetachCommand): Status {
  const inbox = txn.inbox(command.key)
  const session = inbox.session.get()
  // The session no longer exists, so there is nothing to detach. This command may be a retry whose first attempt
  // deleted the session.
  if (session === null) return 'done'
  if (command.incarnation !== 0 && session.incarnation !== command.incarnation) return 'conflict'
  if (session.connection !== command.connection) return 'conflict'
  const moment = command.discardWill ? 'disconnected' : command.abandoned ? 'abandoned' : 'lost'
  if (session.attached) detachSession(txn, inbox, session, { moment, ...command })
  return 'done'
}

/**
 * Detaches a session whose connection has ended: handles its will, then ends the session or starts its expiry timer.
 */
export function detachSession(
  txn: InboxTxn,
  inbox: InboxState,
  session: Session,
  options: Pick<DetachCommand, 'expirySeconds' | 'sentUpTo' | 'reason' | 'extension'> & { moment: WillMoment },
): void {
  countSession(txn.count, session, -1)
  recordOffline(
    txn,
    inbox,
    session,
    options.reason ?? (options.moment === 'abandoned' ? 'node-lost' : 'connection-lost'),
  )
  endGrace(inbox.queue.get()!, options.moment === 'abandoned')
  noteSent(session, inbox.queue.get()!, options.sentUpTo, options.extension?.overtakenAfter ?? options.sentUpTo)
  release(txn, inbox, session)
  txn.effects.push({ type: 'freed', name: inbox.name })
  if (options.expirySeconds !== null) session.expirySeconds = options.expirySeconds
  countSession(txn.count, session, 1)
  const { expirySeconds, incarnation } = session
  settleWill(
    txn,
    inbox,
    incarnation,
    { moment: options.moment, expirySeconds, cleanStart: false },
    options.extension?.ageMs,
  )
  if (expirySeconds === 0) endSession(txn, inbox, session, 'expired', subscriptionsOf(txn, inbox, session))
  else armExpiry(txn, inbox, session)
}

/** Returns the inbound QoS 2 packet ids that still await PUBREL. */
function receivedBy(inbox: InboxState): AttachResponse['received'] {
  const received = inbox.numbers.get()?.received ?? []
  return received.filter(({ refused }) => refused === null).map(({ packetId, number }) => ({ packetId, number }))
}

/**
 * Records the last entry that a connection may have sent, and the last one that was not a retained message. Neither
 * decreases, because an earlier connection may have got further through the queue.
 */
function noteSent(session: Session, queue: QueueState, sentUpTo: number, liveUpTo: number): void {
  const overtakenAfter = Math.max(session.overtakenAfter ?? queue.sentUpTo, liveUpTo)
  queue.sentUpTo = Math.max(queue.sentUpTo, Math.min(sentUpTo, queue.window))
  if (overtakenAfter < queue.sentUpTo) session.overtakenAfter = overtakenAfter
  else if (session.overtakenAfter !== undefined) delete session.overtakenAfter
}

function release(txn: InboxTxn, inbox: InboxState, session: Session): void {
  session.attached = false
  inbox.reportsHolders = true
  session.detachedAtMs = txn.nowMs
  inbox.session.set(session)
  const queue = inbox.queue.get()!
  queue.attached = false
  queue.window = Math.max(queue.sentUpTo, queue.droppedTo)
  inbox.queue.set(queue)
}

export function remove(txn: InboxTxn, command: Keyed & { incarnation: number | null }): Status {
  const inbox = txn.inbox(command.key)
  const session = inbox.session.get()
  if (session === null || inbox.isConnector) return 'none'
  if (command.incarnation !== null && command.incarnation !== session.incarnation) return 'none'
  // A clean session has no feed that would close its connection, so its client would stay connected but count as offline.
  if (session.hasPresence && session.expirySeconds === 0 && !session.resumed) return 'none'
  endWithWill(txn, inbox, session, 'removed')
  return 'done'
}

/** Expires an offline session before its timer is due, if it has been offline since `sinceMs`. */
export function expire(txn: InboxTxn, command: InboxRef & { sinceMs: number }): Status {
  const inbox = txn.inbox(command.key)
  const session = inbox.session.get()
  if (session === null || inbox.isConnector || session.incarnation !== command.incarnation) return 'none'
  if (session.attached || session.detachedAtMs > command.sinceMs) return 'none'
  endWithWill(txn, inbox, session, 'expired')
  return 'done'
}

export type LiftExpiryCommand = Keyed & { type: 'lift-expiry'; expirySeconds: number }

/** Lets a persistent session with exactly this expiry interval last until its client states another one. */
export function liftExpiry(txn: InboxTxn, { key, expirySeconds }: LiftExpiryCommand): Status {
  const inbox = txn.inbox(key)
  const session = inbox.session.get()
  if (expirySeconds === 0 || inbox.isConnector || session?.expirySeconds !== expirySeconds) return 'none'
  disarmExpiry(txn, inbox, session)
  session.expirySeconds = NEVER_SECONDS
  inbox.session.set(session)
  return 'done'
}

export function expiryDue(txn: InboxTxn, inbox: InboxState, { dueMs }: DueCommand): Status {
  const session = inbox.session.get()
  if (session !== null && sessionEndMs(session) === dueMs) endWithWill(txn, inbox, session, 'expired')
  return 'done'
}

/**
 * Ends a session that has expired or is being removed. Its will message, if it has one, is first published or
 * discarded.
 */
function endWithWill(txn: InboxTxn, inbox: InboxState, session: Session, reason: 'expired' | 'removed'): void {
  const moment = reason === 'expired' ? 'ended' : reason
  if (reason === 'expired' && session.expirySeconds > 0) txn.count.expired++
  settleWill(txn, inbox, session.incarnation, { moment, expirySeconds: session.expirySeconds, cleanStart: false })
  endSession(txn, inbox, session, reason, subscriptionsOf(txn, inbox, session))
}

/** Deletes all of a session's data. The caller must already have dealt with the session's will message. */
export function endSession(
  txn: InboxTxn,
  inbox: InboxState,
  session: Session,
  reason: EndedEffect['reason'],
  subscriptions: InboxSubscription[],
): void {
  const { key, name } = inbox
  const { incarnation } = session
  const queue = inbox.queue.get()!
  if (session.filters + queue.tail + queue.publishers > 0) {
    const bounds = partsBounds(key, incarnation)
    txn.deleteRange(bounds.start, bounds.end)
  }
  recordOffline(txn, inbox, session, 'session-deleted')
  disarmExpiry(txn, inbox, session)
  const numbers = inbox.numbers.get()
  if (numbers !== null) {
    // Keep the sequence number of an unconfirmed will, even though its session is being deleted. The will may be
    // published again, and the subscribers' queues recognize the duplicate by that number.
    const firing = numbersOf(inbox, incarnation).firing
    inbox.numbers.set(firing.length === 0 ? null : { ...numbers, received: [] })
  }
  inbox.session.set(null)
  inbox.deleteQueue()
  countSession(txn.count, session, -1)
  txn.count.subscriptions -= session.filters
  txn.count.messages -= queue.messages
  txn.count.bytes -= queue.bytes
  txn.effects.push({ type: 'ended', key, name, incarnation, reason, subscriptions, messages: queue.messages })
}

export function armExpiry(txn: InboxTxn, inbox: InboxState, session: Session): void {
  const dueMs = sessionEndMs(session)
  if (dueMs !== Number.POSITIVE_INFINITY) arm(txn, { dueMs, kind: 'expiry', number: 0, start: inbox.key })
}

function disarmExpiry(txn: InboxTxn, inbox: InboxState, session: Session): void {
  const dueMs = sessionEndMs(session)
  if (dueMs !== Number.POSITIVE_INFINITY) disarm(txn, { dueMs, kind: 'expiry', number: 0, start: inbox.key })
}

export function subscriptionsOf(txn: InboxTxn, inbox: InboxState, session: Session): InboxSubscription[] {
  if (session.filters === 0) return []
  const prefix = partStart(inbox.key, session.incarnation, PART_FILTER)
  return txn
    .scan({ start: prefix, end: after(prefix) })
    .map(({ key, value }) => decodeSubscription(textOf(key, prefix), value))
}
