/** A session's stored subscriptions. They are the source of truth from which its routes are derived. */
import type { FilterProgress, InboxSubscription, StreamPosition, SubscribeOutcome } from '../../contract.ts'
import type { Fenced, Keyed, Status } from '../../store/command.ts'
import { PART_FILTER, partStart, textKey } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { owedAfter } from './owed-retained.ts'
import { decodeSubscription, encodePending, encodeSubscription } from './subscription-record.ts'

export function subscribe(
  txn: InboxTxn,
  command: Fenced & { subscriptions: readonly InboxSubscription[] },
): { type: 'subscribed'; outcomes: SubscribeOutcome[] } | 'conflict' {
  const inbox = txn.inbox(command.key)
  const session = txn.owned(inbox, command)
  if (session === null) return 'conflict'
  const prefix = partStart(command.key, session.incarnation, PART_FILTER)
  const tail = () => inbox.queue.get()!.tail
  const outcomes = command.subscriptions.map((request): SubscribeOutcome => {
    const { filter, options, position } = request
    const key = textKey(prefix, filter)
    const bytes = txn.get(key)
    const known = bytes !== undefined
    if (!known && session.filters >= session.filtersMax) return 'quota'
    const stored = known ? decodeSubscription(filter, bytes) : null
    if (position !== undefined) txn.put(key, encodeSubscription(options, true, stored?.position ?? position))
    else txn.put(key, encodePending(options, { owed: owedAfter(stored, request, tail) }))
    if (!known) {
      session.filters++
      txn.count.subscriptions++
    }
    return known ? 'replaced' : 'new'
  })
  inbox.session.set(session)
  return { type: 'subscribed', outcomes }
}

export function confirm(txn: InboxTxn, command: Fenced & { filters: readonly string[] }): Status {
  const inbox = txn.inbox(command.key)
  if (txn.owned(inbox, command) === null) return 'conflict'
  const prefix = partStart(command.key, command.incarnation, PART_FILTER)
  for (const filter of command.filters) {
    const key = textKey(prefix, filter)
    const stored = txn.get(key)
    if (stored === undefined) continue
    const { options, position } = decodeSubscription(filter, stored)
    txn.put(key, encodeSubscription(options, false, position))
  }
  return 'done'
}

export function advance(txn: InboxTxn, command: Fenced & { filter: string; position: StreamPosition }): Status {
  if (txn.owned(txn.inbox(command.key), command) === null) return 'conflict'
  const key = textKey(partStart(command.key, command.incarnation, PART_FILTER), command.filter)
  const stored = txn.get(key)
  if (stored === undefined) return 'done'
  const { options, position } = decodeSubscription(command.filter, stored)
  if (position !== undefined) txn.put(key, encodeSubscription(options, false, command.position))
  return 'done'
}

export function unsubscribe(
  txn: InboxTxn,
  command: Fenced & { filters: readonly string[] },
): { type: 'unsubscribed'; existed: boolean[] } | 'conflict' {
  const inbox = txn.inbox(command.key)
  const session = txn.owned(inbox, command)
  if (session === null) return 'conflict'
  const prefix = partStart(command.key, session.incarnation, PART_FILTER)
  const existed = command.filters.map((filter) => {
    const key = textKey(prefix, filter)
    if (txn.get(key) === undefined) return false
    txn.delete(key)
    session.filters--
    txn.count.subscriptions--
    return true
  })
  inbox.session.set(session)
  return { type: 'unsubscribed', existed }
}

export type NoteProgressCommand = Keyed & Fenced & { type: 'note-progress'; filters: readonly FilterProgress[] }

/** Stores how far a connection has come with the retained messages that its subscriptions owe. Only release 0.8.0 proposes it. */
export function noteProgress(txn: InboxTxn, command: NoteProgressCommand): Status {
  if (txn.owned(txn.inbox(command.key), command) === null) return 'conflict'
  const prefix = partStart(command.key, command.incarnation, PART_FILTER)
  // The encoding omits empty runs.
  for (const { filter, runs = [], ...progress } of command.filters) {
    const key = textKey(prefix, filter)
    const bytes = txn.get(key)
    const stored = bytes && decodeSubscription(filter, bytes)
    if (stored?.owed) txn.put(key, encodePending(stored.options, { owed: { ...stored.owed, ...progress, runs } }))
  }
  return 'done'
}
