/** A subscription is stored twice: in its session, and as a route or group member. Either is rebuilt from the other. */
import { isDeepStrictEqual } from 'node:util'
import { findRoute, type Route, restoreRoute, storedRoutes } from '../../dist/index.ts'
import type { InboxId } from '../../domain/ids.ts'
import { parseSharedFilter } from '../../domain/topic.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { readFirst, rowsOf } from '../../kv/engine/scan.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { under } from '../../kv/range/reconcile.ts'
import type { GroupKey, InboxKey, InboxSubscription } from '../contract.ts'
import { decodeGroup } from '../groups/store/group-record.ts'
import { QUEUE_RECORD } from '../queue/store/queue-record.ts'
import { SESSION_RECORD } from '../sessions/store/session-record.ts'
import { decodeSubscription, encodeSubscription } from '../sessions/store/subscription-record.ts'
import { readRecord } from '../store/records.ts'
import { scanInboxes } from '../store/scan.ts'
import {
  groupInbox,
  inboxStart,
  KIND_GROUP,
  KIND_PARTS,
  KIND_SESSION,
  ownerNameOf,
  PART_FILTER,
  parseGroupInbox,
  parseStart,
  partStart,
  readU64,
  textKey,
  textOf,
  withKind,
} from '../store/schema.ts'
import type { Inbox } from './records.ts'

/** Returns the incarnation that an inbox's remaining records name, or null if none does. */
export function storedIncarnation(reader: Reader, start: Buffer): number | null {
  const record = readRecord(reader, start, QUEUE_RECORD) ?? readRecord(reader, start, SESSION_RECORD)
  if (record !== null) return record.incarnation
  return readFirst(reader.cursor(under(withKind(start, KIND_PARTS))), ({ key }) =>
    readU64(Buffer.from(key), start.length + 1),
  )
}

export function storedSubscriptions(
  reader: Reader,
  bounds: Bounds,
  visit: (owner: InboxKey, incarnation: number, subscription: InboxSubscription) => void,
): void {
  scanInboxes(reader, bounds, (start) => {
    const incarnation = storedIncarnation(reader, start)
    if (incarnation === null) return true
    const prefix = partStart(start, incarnation, PART_FILTER)
    for (const { key, value } of rowsOf(reader.cursor(under(prefix)))) {
      visit(parseStart(start), incarnation, decodeSubscription(textOf(key, prefix), value))
    }
    return true
  })
}

/**
 * Checks that each acknowledged subscription of a session is in the routing table, with the same options and
 * incarnation. Only a check can tell: a running node may be changing the route, and a salvage copies none.
 */
export function checkRoutes({ pass, start, owner, parts }: Inbox, incarnation: number): void {
  const routes = pass.scope.mode === 'check' ? pass.scope.readerOf?.('dist') : undefined
  for (const subscription of parts.subscriptions) {
    const { filter, options, pending, position } = subscription
    if (routes === undefined || pending || position !== undefined) continue
    pass.check(textKey(partStart(start, incarnation, PART_FILTER), filter), () => {
      const route = routeOf(owner, incarnation, subscription)
      const found = findRoute(routes, route)
      if (found === null && hasEnded(pass.scope.reader, route))
        return pass.report.count?.(owner.tenant, 'endedGroupSubscriptions')
      const noun = route.receiver.kind === 'group' ? 'shared subscription' : 'subscription'
      pass.expect(found !== null, `The stored ${noun} is missing from the routing table`)
      if (found?.receiver.kind !== 'inbox') return
      pass.expect(
        found.incarnation === incarnation,
        `The routing table entry of this subscription belongs to another session of the client (incarnation ${found.incarnation})`,
      )
      pass.expect(
        isDeepStrictEqual(found.receiver.options, options),
        'The stored subscription and its routing table entry have different subscription options',
      )
    })
  }
}

/** A session that has made room in a full group stays subscribed, also after the group has ended. */
function hasEnded(reader: Reader, { tenant, receiver }: Route): boolean {
  if (receiver.kind !== 'group' || receiver.member.kind !== 'inbox') return false
  return storedIncarnation(reader, inboxStart(tenant, receiver.member.inbox)) === null
}

export function restoreRoutes(mend: Mend): void {
  const reader = mend.reader('inbox')
  storedSubscriptions(reader, {}, (owner, ofSession, subscription) => {
    if (subscription.position !== undefined) return
    const { tenant } = owner
    const shared = parseSharedFilter(subscription.filter)
    const incarnation =
      shared === null ? ofSession : storedIncarnation(reader, inboxStart(tenant, groupInbox({ tenant, ...shared })))
    if (incarnation !== null) restoreRoute(mend, routeOf(owner, incarnation, subscription))
  })
}

export function restoreSubscriptions(mend: Mend): void {
  for (const { tenant, filter, receiver, incarnation } of storedRoutes(mend)) {
    if (receiver.kind === 'inbox')
      restore(mend, inboxStart(tenant, receiver.inbox), incarnation, filter, receiver.options)
    if (receiver.kind !== 'group' || receiver.member.kind !== 'inbox') continue
    const { inbox } = receiver.member
    for (const member of mend.read('inbox', withKind(inboxStart(tenant, inbox), KIND_GROUP), decodeGroup)?.members ??
      []) {
      restore(mend, inboxStart(tenant, member.inbox as InboxId), member.incarnation, ownerNameOf(inbox), member.options)
    }
  }
}

/** Must be called before the inboxes are reconciled. */
export function deleteSubscription(mend: Mend, { tenant, inbox }: InboxKey, incarnation: number, filter: string): void {
  const start = inboxStart(tenant, inbox)
  mend.set('inbox', textKey(partStart(start, incarnation, PART_FILTER), filter), null)
  mend.recheck('inbox', under(withKind(start, KIND_SESSION)))
}

/** Returns the incarnation of a shared subscription's queue as its route names it. */
export function routedIncarnation({ pass: { scope }, owner, records }: Inbox): number | null {
  const group = parseGroupInbox(owner)
  // The route of a deleted group is about to be removed.
  if (records.undeclared !== null && records.group === null) return null
  if (group === null || scope.readerOf === undefined) return null
  return findRoute(scope.readerOf('dist'), groupRoute(group, 0))?.incarnation ?? null
}

function restore(
  mend: Mend,
  start: Buffer,
  incarnation: number,
  filter: string,
  options: InboxSubscription['options'],
): void {
  const key = textKey(partStart(start, incarnation, PART_FILTER), filter)
  if (!mend.mayHaveLost('inbox', key) || storedIncarnation(mend.reader('inbox'), start) !== incarnation) return
  mend.set('inbox', key, encodeSubscription(options, false))
}

/** @param incarnation that of the queue which the route leads to */
function routeOf({ tenant, inbox }: InboxKey, incarnation: number, { filter, options }: InboxSubscription): Route {
  const shared = parseSharedFilter(filter)
  if (shared !== null) return groupRoute({ tenant, ...shared }, incarnation)
  return { tenant, filter, receiver: { kind: 'inbox', inbox, options }, incarnation }
}

/** Returns the route to a group's queue. */
export function groupRoute(key: GroupKey, incarnation: number): Route {
  const { tenant, filter, group, ordered } = key
  const member = { kind: 'inbox', inbox: groupInbox(key), incarnation } as const
  return { tenant, filter, receiver: { kind: 'group', group, ordered, member }, incarnation }
}
