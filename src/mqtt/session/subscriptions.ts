import type { QoS } from '../../domain/message.ts'
import { hasWildcard, isShared } from '../../domain/topic.ts'
import type { SubscribeDecision, TenantSettings } from '../../plugin/index.ts'
import { STREAM_PREFIX } from '../../stream/index.ts'
import {
  hasControlCharacters,
  isReasonAllowed,
  PACKET,
  REASON,
  type Subscribe,
  type Subscription,
} from '../codec/index.ts'
import type { FilterRequest } from './effects.ts'
import type { Agreement } from './negotiate.ts'
import { isTemporaryReason } from './refusals.ts'

/**
 * Checks each filter of a SUBSCRIBE against the tenant's settings and the authorization result. If the client is
 * another broker's bridge, its subscriptions get No Local and Retain As Published, to prevent message loops.
 * @param allowed the authorization decision for each filter
 */
export function checkSubscribe(
  packet: Subscribe,
  allowed: readonly SubscribeDecision[],
  { version, bridge }: Pick<Agreement, 'version' | 'bridge'>,
  settings: TenantSettings,
): FilterRequest[] {
  const identifier = packet.properties.subscriptionIdentifier ?? 0
  const streamOffset = packet.properties.userProperties?.find(([name]) => /^stream[-_]?offset$/i.test(name))?.[1]
  return packet.subscriptions.map((subscription, i) => ({
    filter: subscription.filter,
    options: {
      qos: Math.min(subscription.qos, settings.maximumQos) as QoS,
      noLocal: subscription.noLocal || (bridge && !isShared(subscription.filter)),
      retainAsPublished: subscription.retainAsPublished || bridge,
      subscriptionId: identifier,
    },
    retainHandling: version === 5 ? subscription.retainHandling : 0,
    refusal: refusalFor(subscription, i, identifier, allowed[i] ?? false, settings),
    ...(streamOffset !== undefined && { streamOffset }),
  }))
}

/** Whether a new subscription gets retained messages. `fresh` is true if the filter was not subscribed before. */
export function getsRetained({ filter, retainHandling }: FilterRequest, fresh: boolean): boolean {
  if (isShared(filter)) return false // Shared subscriptions get no retained messages (MQTT 5.0 4.8.2).
  return retainHandling === 0 || (retainHandling === 1 && fresh) // Retain Handling [MQTT-3.3.1-9] to [MQTT-3.3.1-11]
}

/** A subscription that an operator makes on a client's behalf. */
export interface AdminSubscription extends Subscription {
  /** The MQTT 5 Subscription Identifier, or 0 for none. */
  subscriptionId: number
}

/**
 * Checks a subscription that an operator adds on a client's behalf. As for a SUBSCRIBE, it must pass the tenant's
 * settings and the authorization. MQTT 5 subscription options apply even to an MQTT 3.x client.
 */
export function checkAdminSubscription(
  request: AdminSubscription,
  allowed: SubscribeDecision,
  settings: TenantSettings,
): FilterRequest {
  const { subscriptionId, ...subscription } = request
  const properties = subscriptionId === 0 ? {} : { subscriptionIdentifier: subscriptionId }
  const packet: Subscribe = { type: 'subscribe', packetId: 0, subscriptions: [subscription], properties }
  return checkSubscribe(packet, [allowed], { version: 5, bridge: false }, settings)[0]!
}

function refusalFor(
  subscription: Subscription,
  index: number,
  identifier: number,
  allowed: SubscribeDecision,
  settings: TenantSettings,
): number {
  const filter = subscription.filter
  if (index >= settings.filtersPerSubscribeMax) return REASON.QUOTA_EXCEEDED
  if (isShared(filter) && !settings.sharedSubscriptionEnabled) return REASON.SHARED_SUBSCRIPTIONS_NOT_SUPPORTED
  if (hasWildcard(filter) && !settings.wildcardSubscriptionEnabled) return REASON.WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED
  if (identifier !== 0 && !settings.subscriptionIdentifierEnabled) {
    return REASON.SUBSCRIPTION_IDENTIFIERS_NOT_SUPPORTED
  }
  if (!fits(filter, settings)) return REASON.TOPIC_FILTER_INVALID
  if (settings.rejectControlCharacters && hasControlCharacters(filter)) return REASON.TOPIC_FILTER_INVALID
  if (typeof allowed === 'number') {
    const isValid = isTemporaryReason(allowed) || isReasonAllowed(PACKET.SUBACK, allowed, true)
    return isValid ? allowed : REASON.UNSPECIFIED_ERROR
  }
  return allowed ? 0 : REASON.NOT_AUTHORIZED
}

function fits(filter: string, settings: TenantSettings): boolean {
  const levels = filter.split('/')
  const extra = isShared(filter) || (settings.streamReplay && filter.startsWith(STREAM_PREFIX)) ? 2 : 0
  return (
    Buffer.byteLength(filter) <= settings.topicBytesMax + extra * settings.topicLevelBytesMax &&
    levels.length - extra <= settings.topicLevelsMax &&
    levels.every((level) => Buffer.byteLength(level) <= settings.topicLevelBytesMax)
  )
}
