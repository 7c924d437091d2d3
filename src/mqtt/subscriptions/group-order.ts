import { BY_PUBLISHER, keepsOrder, orderOf } from '../../base/group-order.ts'
import type { FeedOptions, GroupKey, Inbox } from '../../inbox/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import { silenceMsOf } from '../outbound/shared-ack-timeout.ts'

/** Adds the feed options that decide which of a group's messages a member gets. They follow changes of the settings. */
export function withGroupOrder(
  options: FeedOptions,
  group: GroupKey,
  { session }: Pick<ClientInfo, 'session'>,
  sender: Pick<ClientSender, 'dropped' | 'mayReceive' | 'reportDenied'>,
  inbox: Pick<Inbox, 'acceptsSubscriptionSettings'>,
): FeedOptions {
  return {
    ...options,
    get isListedOrdered() {
      return !group.ordered && keepsOrder(group, session.settings!) && inbox.acceptsSubscriptionSettings === true
    },
    get orderBy() {
      return orderOf(group, session.settings!) ?? BY_PUBLISHER
    },
    mayReceive: (topic) => sender.mayReceive(topic, true),
    denied: (topic, qos, reason) =>
      reason === 'too-large' ? sender.dropped(1, reason, topic, qos) : sender.reportDenied(topic, qos),
    // Each message of an ordered group waits for one particular member, so a silent member would block it.
    get silenceMs() {
      return keepsOrder(group, session.settings!) ? silenceMsOf(group, session.settings!) : 0
    },
    get ackTimeoutMs() {
      return session.settings!.ackTimeoutSeconds * 1_000
    },
  }
}
