/** What a receiver does when it could not store a message. */

import type { Logger } from '../../base/logging.ts'
import type { Dist, Route, TopicEntry } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { type EventBus, eventFailureReason } from '../../events/index.ts'
import type { InsertTarget } from '../../inbox/index.ts'

/**
 * Reports a failed write of `count` copies. If the publisher is waiting for the result, it gets the error and can
 * resend. If not, the copies are counted as dropped.
 */
export function reportUndelivered(
  events: Pick<EventBus, 'drop' | 'report'>,
  tenant: TenantId,
  { topic, qos, publisher }: Message,
  error: Error,
  publisherWaits: boolean,
  count = 1,
): void {
  const detail = { reason: eventFailureReason(error), topic, qos, count, message: error.message }
  events.report('deliver.failed', tenant, publisher, 0, detail)
  if (!publisherWaits) events.drop('unavailable', tenant, publisher, topic, qos, count)
}

/**
 * Removes the subscription routes of a queue that no longer exists. A newer queue with the same name keeps its routes,
 * because the removal applies only to the old incarnation.
 */
export function removeStaleRoutes(
  { dist, log }: { dist: Pick<Dist, 'changeWith'>; log: Logger },
  tenant: TenantId,
  { inbox, incarnation }: InsertTarget,
  { inboxes, groups }: Pick<TopicEntry, 'inboxes' | 'groups'>,
): void {
  const remove = (filter: string, receiver: Route['receiver']) =>
    dist.changeWith({ op: 'remove', tenant, filter, receiver, incarnation }, (error) => {
      if (error) log.warn({ err: error, tenant, filter }, 'Cannot remove a stale subscription from the routing table')
    })
  const matched = inboxes.find((candidate) => candidate.inbox === inbox)
  for (const { filter, ...options } of matched?.subscriptions ?? []) remove(filter, { kind: 'inbox', inbox, options })
  for (const { group, filter, ordered, members } of groups) {
    const member = members.find((candidate) => candidate.kind === 'inbox' && candidate.inbox === inbox)
    if (member !== undefined) remove(filter, { kind: 'group', group, ordered, member })
  }
}
