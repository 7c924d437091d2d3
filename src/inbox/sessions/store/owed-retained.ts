/** The retained messages that a pending subscription still owes to its client. */
import type { SubscriptionOptions } from '../../../dist/index.ts'
import { isShared } from '../../../domain/topic.ts'
import type { InboxSubscription, OwedRetained } from '../contract.ts'

/** A record of an older release has no place in the queue, so its retained messages precede all unsent ones. */
export function owedRetainedOf({ filter, options, pending, owed }: InboxSubscription): OwedRetained | null {
  if (owed !== undefined) return owed
  return pending && options.qos > 0 && !isShared(filter) ? { options, earlierUpTo: 0, sentUntilMs: 0 } : null
}

/** Returns the options with which one read serves two SUBSCRIBEs of a filter. */
export function servingBoth(earlier: SubscriptionOptions, later: SubscriptionOptions): SubscriptionOptions {
  return { ...later, noLocal: earlier.noLocal && later.noLocal }
}

/**
 * Returns what a subscription owes after a request. Retained messages at QoS 0 end with their connection.
 * @param stored the subscription that the request replaces
 * @param tail returns the last entry of the session's queue
 */
export function owedAfter(
  stored: InboxSubscription | null,
  { filter, options, retainHandling }: InboxSubscription,
  tail: () => number,
): OwedRetained | null | undefined {
  if (retainHandling === undefined) return stored?.owed ?? undefined
  const earlier = stored && owedRetainedOf(stored)
  const asks = retainHandling === 0 || (retainHandling === 1 && stored === null)
  if (!asks || options.qos === 0 || isShared(filter)) return earlier
  return { options: servingBoth(earlier?.options ?? options, options), earlierUpTo: tail() }
}
