import { BY_PUBLISHER, keepsOrder, orderOf } from '../../domain/group-order.ts'
import type { FeedOptions, GroupKey, Inbox } from '../../inbox/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import { silenceMsOf } from '../outbound/shared-ack-timeout.ts'

/** Adds the feed options that decide which of a group's messages a member gets. They follow changes of the settings. */
export function withGroupOrder(
  options: FeedOptions,
  group: GroupKey,
  { session }: Pick<ClientInfo, 'session'>,
  sender: Pick<ClientSender, 'dropped' | 'mayReceive' | 'reportDenied' | 'worker'>,
  inbox: Pick<Inbox, 'declared'>,
): FeedOptions {
  const declared = () => inbox.declared.of(group.tenant, group)
  const isOrdered = () => keepsOrder(group, session.settings!, declared())
  return {
    ...options,
    get declared() {
      return declared()
    },
    get worker() {
      return sender.worker
    },
    get isListedOrdered() {
      return !group.ordered && isOrdered()
    },
    get orderBy() {
      return orderOf(group, session.settings!, declared()) ?? BY_PUBLISHER
    },
    mayReceive: (topic) => sender.mayReceive(topic, true),
    denied: (topic, qos, reason) =>
      reason === 'too-large' ? sender.dropped(1, reason, topic, qos) : sender.reportDenied(topic, qos),
    // Each message of an ordered group waits for one particular member, so a silent member would block it.
    get silenceMs() {
      if (!isOrdered()) return 0
      const own = declared()
      if (own === undefined) return silenceMsOf(group, session.settings!)
      return (own.ackTimeoutSeconds || session.settings!.groupSilenceSecondsMax) * 1_000
    },
    get ackTimeoutMs() {
      return (declared() ?? session.settings!).ackTimeoutSeconds * 1_000
    },
  }
}
