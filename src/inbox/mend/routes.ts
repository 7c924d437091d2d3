/** A subscription is stored twice: in its session, and as a route or group member. Either is rebuilt from the other. */
import type { InboxId } from '../../base/ids.ts'
import { parseSharedFilter } from '../../base/topic.ts'
import { findRoute, type Route, restoreRoute, storedRoutes } from '../../dist/index.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { type Mend, under } from '../../kv/mend/mend.ts'
import type { GroupKey, InboxKey, InboxSubscription } from '../contract.ts'
import { decodeGroup } from '../store/group-record.ts'
import { decodeSubscription, encodeSubscription } from '../store/records.ts'
import { scanInboxes } from '../store/scan.ts'
import {
  groupInbox,
  inboxStart,
  KIND_GROUP,
  KIND_SESSION,
  ownerNameOf,
  PART_FILTER,
  parseGroupInbox,
  parseStart,
  partStart,
  textKey,
  textOf,
  withKind,
} from '../store/schema.ts'
import { storedIncarnation } from './queue.ts'

export function storedSubscriptions(
  mend: Mend,
  bounds: Bounds,
  visit: (owner: InboxKey, incarnation: number, subscription: InboxSubscription) => void,
): void {
  scanInboxes(mend.reader('inbox'), bounds, (start) => {
    const incarnation = storedIncarnation(mend, start)
    if (incarnation === null) return true
    const prefix = partStart(start, incarnation, PART_FILTER)
    for (const { key, value } of mend.rows('inbox', under(prefix))) {
      visit(parseStart(start), incarnation, decodeSubscription(textOf(key, prefix), value))
    }
    return true
  })
}

export function restoreRoutes(mend: Mend): void {
  storedSubscriptions(mend, {}, ({ tenant, inbox }, incarnation, { filter, options, position }) => {
    if (position !== undefined) return
    const shared = parseSharedFilter(filter)
    if (shared === null)
      return restoreRoute(mend, { tenant, filter, receiver: { kind: 'inbox', inbox, options }, incarnation })
    const group = { tenant, ...shared }
    const ofQueue = storedIncarnation(mend, inboxStart(tenant, groupInbox(group)))
    if (ofQueue !== null) restoreRoute(mend, routeOf(group, ofQueue))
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

/** Must be called before the inboxes are mended. */
export function deleteSubscription(mend: Mend, { tenant, inbox }: InboxKey, incarnation: number, filter: string): void {
  const start = inboxStart(tenant, inbox)
  mend.set('inbox', textKey(partStart(start, incarnation, PART_FILTER), filter), null)
  mend.recheck('inbox', under(withKind(start, KIND_SESSION)))
}

/** Returns the incarnation of a shared subscription's queue as its route names it. */
export function routedIncarnation(mend: Mend, start: Buffer): number | null {
  const group = parseGroupInbox(parseStart(start))
  return group && (findRoute(mend.reader('dist'), routeOf(group, 0))?.incarnation ?? null)
}

function restore(
  mend: Mend,
  start: Buffer,
  incarnation: number,
  filter: string,
  options: InboxSubscription['options'],
): void {
  const key = textKey(partStart(start, incarnation, PART_FILTER), filter)
  if (!mend.mayHaveLost('inbox', key) || storedIncarnation(mend, start) !== incarnation) return
  mend.set('inbox', key, encodeSubscription(options, false))
}

function routeOf(key: GroupKey, incarnation: number): Route {
  const { tenant, filter, group, ordered } = key
  const member = { kind: 'inbox', inbox: groupInbox(key), incarnation } as const
  return { tenant, filter, receiver: { kind: 'group', group, ordered, member }, incarnation }
}
