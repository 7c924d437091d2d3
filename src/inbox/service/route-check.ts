import { isDeepStrictEqual } from 'node:util'
import { parseSharedFilter } from '../../base/topic.ts'
import { findRoute, type Receiver } from '../../dist/index.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { groupInbox } from '../store/schema.ts'
import type { SubscriptionCheck } from '../store/verify.ts'

/**
 * Checks that a session's acknowledged subscription is also in the routing table, with the same options. The entry must
 * belong to this incarnation of the session, not to an earlier session with the same client id.
 */
export function routeCheck(routes: Reader): SubscriptionCheck {
  return ({ tenant, inbox }, incarnation, { filter, options }, damage) => {
    const shared = parseSharedFilter(filter)
    if (shared !== null) {
      const member = { kind: 'inbox', inbox: groupInbox({ tenant, ...shared }), incarnation: 0 } as const
      const { group, ordered } = shared
      const receiver: Receiver = { kind: 'group', group, ordered, member }
      const found = findRoute(routes, { tenant, filter: shared.filter, receiver, incarnation })
      if (found === null) damage('The stored shared subscription is missing from the routing table')
      return
    }
    const found = findRoute(routes, { tenant, filter, receiver: { kind: 'inbox', inbox, options }, incarnation })
    if (found === null) damage('The stored subscription is missing from the routing table')
    else if (found.incarnation !== incarnation)
      damage(
        `The routing table entry of this subscription belongs to another session of the client (incarnation ${found.incarnation})`,
      )
    else if (found.receiver.kind === 'inbox' && !isDeepStrictEqual(found.receiver.options, options)) {
      damage('The stored subscription and its routing table entry have different subscription options')
    }
  }
}
