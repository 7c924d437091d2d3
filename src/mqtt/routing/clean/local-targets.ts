/** Merges a clean session's matching subscriptions into one target, and delivers a message to it. Hot path. */

import type { SubscriptionOptions } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { Publication } from '../publication.ts'
import { type LocalTarget, type Subscriber, toTarget } from './subscriber.ts'

/** The subscriptions of this process's clean sessions, by filter. */
export interface LocalSubscriptions {
  subscribers(tenant: TenantId, filter: string): ReadonlyMap<Subscriber, SubscriptionOptions> | undefined
}

/** Returns how one subscriber receives a message that matches `filters`, or null if it subscribes to none of them. */
export function targetOf(
  table: LocalSubscriptions,
  tenant: TenantId,
  filters: readonly string[],
  subscriber: Subscriber,
): LocalTarget | null {
  let target: LocalTarget | null = null
  for (let i = 0; i < filters.length; i++) {
    const options = table.subscribers(tenant, filters[i]!)?.get(subscriber)
    if (options === undefined) continue
    if (target === null) target = toTarget(subscriber, options)
    else merge(target, options)
  }
  return target
}

export function deliverTo(publication: Publication, target: LocalTarget): void {
  if (target.noLocal && target.subscriber.clientId === publication.publisher) {
    const reduced = withoutNoLocal(target)
    if (reduced !== null) target.subscriber.deliver(publication, reduced)
    return
  }
  target.subscriber.deliver(publication, target)
}

export function merge(target: LocalTarget, options: SubscriptionOptions): void {
  target.overlapping ??= [
    {
      qos: target.qos as SubscriptionOptions['qos'],
      noLocal: target.noLocal,
      retainAsPublished: target.retainAsPublished,
      subscriptionId: target.subscriptionIds[0] ?? 0,
    },
  ]
  target.overlapping.push(options)
  target.qos = Math.max(target.qos, options.qos)
  target.noLocal ||= options.noLocal
  target.retainAsPublished ||= options.retainAsPublished
  if (options.subscriptionId === 0) return
  // Append the subscription identifier without copying the list, because one client may have thousands of matching
  // subscriptions. The empty list must not be modified, because all clients share it.
  if (target.subscriptionIds.length === 0) target.subscriptionIds = [options.subscriptionId]
  else target.subscriptionIds.push(options.subscriptionId)
}

/**
 * Returns how a client receives a message that it published itself: its matching subscriptions that do not set No
 * Local, merged into one [MQTT-3.8.3-3]. Returns null if there are none.
 */
export function withoutNoLocal(target: LocalTarget): LocalTarget | null {
  const left = target.overlapping?.filter((options) => !options.noLocal) ?? []
  if (left.length === 0) return null
  const reduced = toTarget(target.subscriber, left[0]!)
  for (const options of left.slice(1)) merge(reduced, options)
  return reduced
}
