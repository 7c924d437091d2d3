import { BrokerError } from '../../base/errors.ts'
import { isPromise } from '../../base/scheduling/is-promise.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import { isShared } from '../../domain/topic.ts'
import type { EventBus } from '../../events/index.ts'
import type { Feed, FeedEntry, InboxSubscription } from '../../inbox/index.ts'
import type { Permissions, SubscribeDecision } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import { isTemporaryReason, RETRY_DELAY_MS } from '../session/refusals.ts'
import { mayReplay } from './stream-requests.ts'
import type { Subscribed } from './subscriptions.ts'

/** Maximum authorization checks in flight for one packet. Each may be a webhook call, and those share one queue. */
const CHECKS_IN_FLIGHT_MAX = 1_000

/**
 * Returns the shared subscriptions of a persistent session that the ACL denies. They must be removed, so that other
 * members get the messages. Denied ordinary subscriptions stay, and their messages are dropped on delivery by {@link
 * withoutDenied}.
 */
export function deniedShares<Known extends Subscribed>(
  permissions: Permissions,
  subscriptions: readonly Known[],
): Known[] {
  return deniedOf(
    permissions,
    subscriptions.filter(({ filter }) => isShared(filter)),
  )
}

/**
 * Returns the subscriptions that the client's ACL denies. Only rules that this node can evaluate without an external
 * service are checked.
 */
export function deniedOf<Known extends Subscribed>(permissions: Permissions, subscriptions: readonly Known[]): Known[] {
  if (permissions.all || permissions.atHand !== true) return []
  return subscriptions.filter(({ filter, options }) => {
    const decision = permissions.subscribe(filter, options.qos)
    return decision !== true && !isUndecided(decision)
  })
}

/**
 * Checks the filters of a SUBSCRIBE in batches, and returns the decisions in their order. It returns a promise only if a
 * check does. Once the connection has closed, the remaining filters are denied without a check.
 */
export function checkInBatches<Filter>(
  client: ClientInfo,
  filters: readonly Filter[],
  check: (filter: Filter, index: number) => SubscribeDecision | Promise<SubscribeDecision>,
  decisions: SubscribeDecision[] = [],
): SubscribeDecision[] | Promise<SubscribeDecision[]> {
  while (decisions.length < filters.length) {
    const start = decisions.length
    const batch = filters
      .slice(start, start + CHECKS_IN_FLIGHT_MAX)
      .map((filter, i) => client.session.state !== 'closed' && check(filter, start + i))
    if (batch.some((decision) => isPromise(decision)))
      return Promise.all(batch).then((decided) => checkInBatches(client, filters, check, decisions.concat(decided)))
    decisions.push(...(batch as SubscribeDecision[]))
  }
  return decisions
}

/**
 * Returns the filters of an UNSUBSCRIBE that the client may not remove. If the authorizer is unavailable, it returns null, after
 * {@link RETRY_DELAY_MS}. A packet may have any number of filters, so they are checked in batches.
 */
export async function deniedUnsubscribes(
  { session }: ClientInfo,
  clock: Clock,
  filters: readonly string[],
): Promise<Set<string> | null> {
  const { permissions } = session.identity!
  const size = Math.min(session.settings!.filtersPerSubscribeMax, CHECKS_IN_FLIGHT_MAX)
  const denied = new Set<string>()
  for (let start = 0; start < filters.length && session.state === 'open'; start += size) {
    const batch = filters.slice(start, start + size)
    const decisions = await Promise.all(batch.map((filter) => permissions.unsubscribe!(filter)))
    if (decisions.includes(null)) {
      await sleep(clock, RETRY_DELAY_MS)
      return null
    }
    for (const [index, filter] of batch.entries()) if (!decisions[index]) denied.add(filter)
  }
  return denied
}

/** True if the authorizer failed temporarily, so that it has neither allowed nor denied the topic filter. */
export function isUndecided(decision: SubscribeDecision | Promise<SubscribeDecision>): boolean {
  return typeof decision === 'number' && isTemporaryReason(decision)
}

/**
 * Drops the queued messages that the client's ACL now denies. If the client may already have received one at QoS 2,
 * that exchange is still completed. Otherwise the client would keep the packet id, and discard the next message with
 * that id as a duplicate.
 */
export function withoutDenied(
  client: ClientInfo,
  events: EventBus,
  feed: Feed,
  entries: readonly FeedEntry[],
): readonly FeedEntry[] {
  const { session, tenant, clientId } = client
  const { permissions } = session.identity!
  if (permissions.all || permissions.atHand !== true) return entries
  return entries.filter(({ message, dup, qos, sequence }) => {
    if (message === null || (dup && qos === 2) || permissions.receive(message.topic)) return true
    events.drop('not-authorized', tenant, clientId, message.topic, qos, 1, permissions.whyWithheld?.(message.topic))
    if (qos > 0) feed.acknowledge(sequence)
    return false
  })
}

export function reportDenied(
  events: EventBus,
  { tenant, clientId, session }: Pick<ClientInfo, 'tenant' | 'clientId' | 'session'>,
  denied: readonly Subscribed[],
): void {
  const { user } = session.identity!
  for (const { filter, options } of denied)
    events.report('subscribe.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { filter, qos: options.qos, user })
}

/**
 * Whether a user's ACL allows all subscriptions of another user's session. Without that check, knowing a client id would be
 * enough to read that client's queued messages. Rejects if the authorizer is unavailable.
 */
export async function allowsAll(
  permissions: Permissions,
  subscriptions: readonly InboxSubscription[],
): Promise<boolean> {
  if (permissions.all) return true
  const pending = subscriptions.map(({ filter, options, position }) =>
    position === undefined ? permissions.subscribe(filter, options.qos) : mayReplay(permissions, filter, options.qos),
  )
  const decisions = await Promise.all(pending)
  if (decisions.some(isUndecided)) {
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot check whether this user may resume the subscriptions of the stored session: authorization is not available',
    )
  }
  return decisions.every((decision) => decision === true)
}
