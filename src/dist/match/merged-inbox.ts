/** Merges the subscriptions with which one queue matches a topic. */

import type { InboxId } from '../../domain/ids.ts'
import type { MatchedInbox } from '../contract.ts'
import { unpackOptions } from '../subscription-options.ts'

type Subscription = MatchedInbox['subscriptions'][number]

export type MergedInbox = {
  -readonly [Name in keyof MatchedInbox]: MatchedInbox[Name] extends readonly (infer Item)[]
    ? Item[]
    : MatchedInbox[Name]
}

const NO_IDS: number[] = []

/** Adds a route to what is `known` of its queue, and returns the result. `options` are packed. */
export function mergeRoute(
  known: MergedInbox | undefined,
  inbox: InboxId,
  filter: string,
  incarnation: number,
  options: number,
): MergedInbox {
  const { qos, noLocal, retainAsPublished, subscriptionId } = unpackOptions(options)
  const subscription = { filter, qos, noLocal, retainAsPublished, subscriptionId }
  if (known === undefined) return newInbox(inbox, incarnation, subscription)
  if (known.incarnation === incarnation) mergeInto(known, subscription)
  // The client's session was replaced, and subscriptions of both the old and the new session matched. This one
  // belongs to the newer session, so discard those collected for the old one.
  else if (known.incarnation < incarnation) Object.assign(known, newInbox(inbox, incarnation, subscription))
  return known
}

function newInbox(inbox: InboxId, incarnation: number, subscription: Subscription): MergedInbox {
  const { qos, noLocal, retainAsPublished, subscriptionId } = subscription
  const subscriptionIds = subscriptionId === 0 ? NO_IDS : [subscriptionId]
  return { inbox, incarnation, subscriptions: [subscription], qos, noLocal, retainAsPublished, subscriptionIds }
}

function mergeInto(inbox: MergedInbox, subscription: Subscription): void {
  inbox.subscriptions.push(subscription)
  if (subscription.qos > inbox.qos) inbox.qos = subscription.qos
  if (subscription.noLocal) inbox.noLocal = true
  if (subscription.retainAsPublished) inbox.retainAsPublished = true
  if (subscription.subscriptionId === 0) return
  if (inbox.subscriptionIds === NO_IDS) inbox.subscriptionIds = [subscription.subscriptionId]
  else inbox.subscriptionIds.push(subscription.subscriptionId)
}
