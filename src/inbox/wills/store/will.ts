import { VARINT } from '../../../base/bytes/fields.ts'
import { hlcToMs } from '../../../base/time/hlc.ts'
import type { Message } from '../../../domain/message.ts'
import type { PublishNumbers } from '../../sessions/store/numbers-record.ts'
import { NEVER_SECONDS } from '../../sessions/store/session-record.ts'
import type { Keyed, Status } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import type { WillEffect } from '../../store/effects.ts'
import { firingKey } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { arm, type DueCommand, disarm } from '../../timers/store/timers.ts'
import { decodeWill, encodeWill, type StoredWill } from './will-record.ts'

export const WILL_COMMANDS = { fired: defineCommand(11, fired, { number: VARINT }) }

/** The events of a connection or session that cause its will message to be published, delayed or discarded. */
export type WillMoment =
  /** The client disconnected normally, with DISCONNECT reason code 0x00. */
  | 'disconnected'
  /** The connection ended without a normal DISCONNECT (0x00). This includes DISCONNECT with Will Message (0x04). */
  | 'lost'
  /**
   * The node that the client was connected to has died, or its time-limited right to serve the session (its lease) has
   * ended.
   */
  | 'abandoned'
  /**
   * Session takeover: the client has connected again while the connection that set the will is still registered as
   * open.
   */
  | 'taken-over'
  /**
   * A new connection attaches to the session while the will delay of the previous, closed connection is still running.
   */
  | 'returned'
  /** The session ends because its expiry interval has passed. */
  | 'ended'
  /** The will delay has elapsed. */
  | 'delay-over'
  /** An operator deletes the session. */
  | 'removed'

export type WillDecision = 'discard' | 'fire' | 'arm'

export interface WillCase {
  moment: WillMoment
  delaySeconds: number
  /** The session's current Session Expiry Interval. */
  expirySeconds: number
  /** True if a new connection for this session has arrived with Clean Start set. */
  cleanStart: boolean
}

/**
 * Decides whether a will is published, delayed or discarded.
 *
 * A will is published when its delay elapses or its session ends, whichever is first. It is discarded after DISCONNECT
 * with 0x00, or if a new connection resumes the session before the delay elapses [MQTT-3.1.2-8], [MQTT-3.1.3-9]. A new
 * connection ends the old session if it sets Clean Start, or if the session's expiry interval is 0 (MQTT 5.0 3.1.4,
 * takeover).
 */
export function willDecision({ moment, delaySeconds, expirySeconds, cleanStart }: WillCase): WillDecision {
  switch (moment) {
    case 'disconnected':
    case 'removed':
      return 'discard'
    case 'ended':
    case 'delay-over':
      return 'fire'
    case 'lost':
    case 'abandoned':
      return delaySeconds === 0 || expirySeconds === 0 ? 'fire' : 'arm'
    case 'taken-over':
    case 'returned':
      return cleanStart || delaySeconds === 0 || expirySeconds === 0 ? 'fire' : 'discard'
  }
}

/**
 * Returns the Unix time in ms at which a delayed will is published: after its delay, or at session expiry if that is
 * earlier.
 */
export function willDueMs(nowMs: number, delaySeconds: number, expirySeconds: number): number {
  const seconds = expirySeconds === NEVER_SECONDS ? delaySeconds : Math.min(delaySeconds, expirySeconds)
  return nowMs + seconds * 1_000
}

/**
 * Publishes, delays or discards the session's will message, if it has one, according to what happened to the connection
 * or session.
 * @param ageMs how long ago that happened
 */
export function settleWill(
  txn: InboxTxn,
  inbox: InboxState,
  incarnation: number,
  given: Omit<WillCase, 'delaySeconds'>,
  ageMs = 0,
): void {
  const will = inbox.will.get()
  if (will === null) return
  const decision = willDecision({ delaySeconds: will.delaySeconds, ...given })
  if (will.dueMs > 0) disarm(txn, { dueMs: will.dueMs, kind: 'will', number: 0, start: inbox.key })
  if (decision === 'arm') {
    const dueMs = Math.max(txn.nowMs, willDueMs(txn.nowMs - ageMs, will.delaySeconds, given.expirySeconds))
    inbox.will.set({ ...will, dueMs })
    arm(txn, { dueMs, kind: 'will', number: 0, start: inbox.key })
    return
  }
  inbox.will.set(null)
  if (decision !== 'fire') return
  // A null `user` skips the permission check before the will is published. After a lost connection, the node that
  // served the client has already made that check.
  const sender = inbox.session.get()!.user
  fire(txn, inbox, incarnation, will, { user: given.moment === 'lost' ? null : sender, sender })
}

/**
 * How long in ms a node has to confirm that it has published a will message. After that, the node is assumed to have
 * died, and the will is published again.
 */
export const FIRING_MS = 30_000
/** Maximum pending wills of one client that are published together. It adds one with each connection during an outage. */
export const AWAITED_MAX = 16

/**
 * Asks the node to publish a will message, because this state machine does no I/O itself. The will stays stored until
 * the node confirms the publication.
 */
function fire(
  txn: InboxTxn,
  inbox: InboxState,
  incarnation: number,
  will: StoredWill,
  { user, sender }: Pick<WillEffect, 'user' | 'sender'>,
): void {
  const numbers = numbersOf(inbox, incarnation)
  const number = numbers.next++
  numbers.firing.push(number)
  inbox.numbers.set(numbers)
  // Give the will a new timestamp, because its message expiry interval starts at publication. The value is a hybrid
  // logical timestamp (`hlc.ts`) derived from the log entry's time, so every replica computes the same one.
  const message: Message = { ...will.message, timestamp: Math.max(will.message.timestamp + 1, txn.nowMs * 1_024) }
  const { listener } = will
  announce(txn, inbox, will, { number, message, user, sender, ...(listener !== undefined && { listener }) })
  txn.count.wills++
}

function announce(
  txn: InboxTxn,
  inbox: InboxState,
  { sender }: StoredWill,
  will: Omit<WillEffect, 'type' | 'key'>,
): void {
  const { number, message } = will
  const dueMs = txn.nowMs + FIRING_MS
  txn.put(
    firingKey(inbox.key, number),
    encodeWill({ message, delaySeconds: 0, dueMs, ...(sender !== undefined && { sender }) }),
  )
  arm(txn, { dueMs, kind: 'firing', number, start: inbox.key })
  hurryWills(txn, inbox, number)
  txn.effects.push({ type: 'will', key: inbox.key, ...will })
}

/**
 * Tells the node to publish a client's unconfirmed wills now, because something must follow them. This writes nothing.
 * @param before only the wills with lower numbers
 */
export function hurryWills(txn: InboxTxn, inbox: InboxState, before = Number.POSITIVE_INFINITY): void {
  for (const number of inbox.numbers.get()?.firing.slice(0, AWAITED_MAX) ?? []) {
    const stored = number < before ? txn.get(firingKey(inbox.key, number)) : undefined
    if (stored === undefined) continue
    const { message, sender = '' } = decodeWill(stored)
    const effect: WillEffect = { type: 'will', key: inbox.key, number, message, user: null, sender, isAwaited: true }
    if (before === Number.POSITIVE_INFINITY) effect.isForClient = true
    txn.effects.push(effect)
  }
}

/** Tells the node to publish a will message again, because the previous attempt was not confirmed in time. */
export function fireAgain(txn: InboxTxn, inbox: InboxState, { number, dueMs }: DueCommand): Status {
  const stored = txn.get(firingKey(inbox.key, number))
  if (stored === undefined) return 'done'
  const will = decodeWill(stored)
  if (will.dueMs !== dueMs) return 'done'
  // A will from before 0.3.0 has no user name. The session's user is the sender only if no client
  // has connected since.
  const session = inbox.session.get()
  const isSame = session !== null && !session.attached && session.detachedAtMs <= hlcToMs(will.message.timestamp)
  const sender = will.sender ?? (isSame ? session.user : '')
  announce(txn, inbox, will, { number, message: will.message, user: null, sender })
  return 'done'
}

/** Publishes a will whose delay has elapsed. */
export function willDue(txn: InboxTxn, inbox: InboxState, { dueMs }: DueCommand): Status {
  const session = inbox.session.get()
  if (session === null) return 'done'
  if (inbox.will.get()?.dueMs !== dueMs) return 'none'
  const { incarnation, expirySeconds } = session
  settleWill(txn, inbox, incarnation, { moment: 'delay-over', expirySeconds, cleanStart: false })
  return 'done'
}

/** Deletes a will whose publication is confirmed. */
function fired(txn: InboxTxn, { key: start, number }: Keyed & { number: number }): Status {
  const inbox = txn.inbox(start)
  const key = firingKey(inbox.key, number)
  const stored = txn.get(key)
  if (stored === undefined) return 'none'
  disarm(txn, { dueMs: decodeWill(stored).dueMs, kind: 'firing', number, start: inbox.key })
  txn.delete(key)
  const numbers = inbox.numbers.get()
  if (numbers !== null) {
    numbers.firing = numbers.firing.filter((each) => each !== number)
    // Delete the counter that numbers this client's publishes once it has no session and no will being published.
    // Duplicate detection stays correct, because a later session starts counting at a higher number.
    const idle = numbers.firing.length === 0 && inbox.session.get() === null
    inbox.numbers.set(idle ? null : numbers)
  }
  return 'done'
}

/**
 * Returns the counter that numbers a client's QoS 2 publishes and wills, so that duplicates can be detected. A new
 * counter starts at the session's `incarnation`, which is above every number that this client id has used before.
 */
export function numbersOf(inbox: InboxState, incarnation: number): PublishNumbers {
  return inbox.numbers.get() ?? { next: incarnation, received: [], firing: [] }
}
