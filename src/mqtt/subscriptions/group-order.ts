import { keepsOrder } from '../../base/topic.ts'
import type { FeedOptions, GroupKey, Inbox } from '../../inbox/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import { silenceMsOf } from '../outbound/shared-ack-timeout.ts'

/** Adds the feed options that depend on whether a group is ordered. They follow changes of the tenant's settings. */
export function withGroupOrder(
  options: FeedOptions,
  group: GroupKey,
  { session }: Pick<ClientInfo, 'session'>,
  inbox: Pick<Inbox, 'acceptsSubscriptionSettings'>,
): FeedOptions {
  return {
    ...options,
    get isListedOrdered() {
      return !group.ordered && keepsOrder(group, session.settings!) && inbox.acceptsSubscriptionSettings === true
    },
    // Each message of an ordered group waits for one particular member, so a silent member would block it.
    get silenceMs() {
      return keepsOrder(group, session.settings!) ? silenceMsOf(group, session.settings!) : 0
    },
    get ackTimeoutMs() {
      return session.settings!.ackTimeoutSeconds * 1_000
    },
  }
}
