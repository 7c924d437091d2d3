import type { Message } from '../../base/message.ts'
import type { WillEffect } from './command.ts'
import { decodeWill, encodeWill, NEVER_SECONDS, type PublishNumbers, type StoredWill } from './records.ts'
import { firingKey } from './schema.ts'
import { arm, disarm } from './timers.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/** What happened to the connection or the session that the will belongs to. */
export type WillMoment =
  /** DISCONNECT with reason 0x00. */
  | 'disconnected'
  /** The connection ended in any other way, a DISCONNECT with 0x04 included. */
  | 'lost'
  /** The connection's node was fenced or has died. */
  | 'abandoned'
  /** Another connection attaches while this one is still attached. */
  | 'taken-over'
  /** A connection attaches after this one ended, while the will is waiting for its delay. */
  | 'returned'
  /** The session expires, or is found to have expired. */
  | 'ended'
  /** The will delay has elapsed. */
  | 'delay-over'
  /** The session is removed by an operator. */
  | 'removed'

export type WillDecision = 'discard' | 'fire' | 'arm'

export interface WillCase {
  moment: WillMoment
  /** The Will Delay Interval. */
  delaySeconds: number
  /** The session's current Session Expiry Interval. */
  expirySeconds: number
  /** The Clean Start flag of the attaching connection. False if no connection is attaching. */
  cleanStart: boolean
}

/**
 * Decides whether a will is published, delayed or discarded.
 *
 * A will is published when its delay elapses or its session ends, whichever is first. It is discarded after DISCONNECT
 * with 0x00, or if a new connection resumes the session before the delay elapses [MQTT-3.1.2-8], [MQTT-3.1.3-9]. Clean
 * Start ends the old session, and so does any attach if the session's expiry is 0 (MQTT 5.0 3.1.4, takeover).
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

/** Decides the fate of the inbox's will, if it has one, and applies the decision. */
export function settleWill(
  txn: InboxTxn,
  inbox: InboxState,
  incarnation: number,
  given: Omit<WillCase, 'delaySeconds'>,
): void {
  const will = inbox.will.get()
  if (will === null) return
  const decision = willDecision({ delaySeconds: will.delaySeconds, ...given })
  if (will.dueMs > 0) disarm(txn, { dueMs: will.dueMs, kind: 'will', number: 0, start: inbox.key })
  if (decision === 'arm') {
    const dueMs = willDueMs(txn.nowMs, will.delaySeconds, given.expirySeconds)
    inbox.will.set({ ...will, dueMs })
    arm(txn, { dueMs, kind: 'will', number: 0, start: inbox.key })
    return
  }
  inbox.will.set(null)
  if (decision !== 'fire') return
  // If the connection was lost, its node has just authorized the will, so the user's permission need not be checked
  // again.
  const user = given.moment === 'lost' ? null : inbox.session.get()!.user
  fire(txn, inbox, incarnation, { user, ...will })
}

/**
 * Time in ms after which an unconfirmed will is published again, on the assumption that the publishing node has died.
 */
const FIRING_MS = 30_000

/** Emits the will for publication. It stays stored until the `fired` command confirms it. */
function fire(
  txn: InboxTxn,
  inbox: InboxState,
  incarnation: number,
  will: StoredWill & Pick<WillEffect, 'user'>,
): void {
  const numbers = numbersOf(inbox, incarnation)
  const number = numbers.next++
  numbers.firing.push(number)
  inbox.numbers.set(numbers)
  // The message expiry interval starts at publication. The timestamp has the format of `hlc.ts` and is the same on
  // every replica.
  const message: Message = { ...will.message, timestamp: Math.max(will.message.timestamp + 1, txn.nowMs * 1_024) }
  announce(txn, inbox, { number, message, user: will.user })
  txn.count.wills++
}

function announce(txn: InboxTxn, inbox: InboxState, will: Omit<WillEffect, 'type' | 'key'>): void {
  const { number, message } = will
  const dueMs = txn.nowMs + FIRING_MS
  txn.put(firingKey(inbox.key, number), encodeWill({ message, delaySeconds: 0, dueMs }))
  arm(txn, { dueMs, kind: 'firing', number, start: inbox.key })
  txn.effects.push({ type: 'will', key: inbox.key, ...will })
}

/** Emits a will again because its publication was not confirmed in time. */
export function fireAgain(txn: InboxTxn, inbox: InboxState, number: number, dueMs: number): void {
  const stored = txn.get(firingKey(inbox.key, number))
  if (stored === undefined) return
  const will = decodeWill(stored)
  if (will.dueMs === dueMs) announce(txn, inbox, { number, message: will.message, user: null })
}

/** Deletes a will whose publication is confirmed. */
export function fired(txn: InboxTxn, inbox: InboxState, number: number): 'done' | 'none' {
  const key = firingKey(inbox.key, number)
  const stored = txn.get(key)
  if (stored === undefined) return 'none'
  disarm(txn, { dueMs: decodeWill(stored).dueMs, kind: 'firing', number, start: inbox.key })
  txn.delete(key)
  const numbers = inbox.numbers.get()
  if (numbers !== null) {
    numbers.firing = numbers.firing.filter((each) => each !== number)
    // If the client id has no session and no will in flight, delete its publish counter. A later session starts
    // counting at a higher number.
    const idle = numbers.firing.length === 0 && inbox.session.get() === null
    inbox.numbers.set(idle ? null : numbers)
  }
  return 'done'
}

/**
 * Returns the counters that number the client id's QoS 2 publishes and wills. A new session starts counting at its
 * incarnation, which is above all earlier numbers.
 */
export function numbersOf(inbox: InboxState, incarnation: number): PublishNumbers {
  return inbox.numbers.get() ?? { next: incarnation, received: [], firing: [] }
}
