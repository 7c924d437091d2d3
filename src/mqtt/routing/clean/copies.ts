/** Splits a client's overlapping subscriptions into copies, for the tenant setting `overlappingSubscriptions: copy-each`. */

import type { MatchedInbox, SubscriptionOptions } from '../../../dist/index.ts'
import type { QoS } from '../../../domain/message.ts'
import type { InsertTarget } from '../../../inbox/index.ts'
import type { Publication } from '../publication.ts'
import type { LocalTarget } from './subscriber.ts'

/** Maximum copies of one message for one client. It bounds the work that one publish can cause. */
const COPIES_MAX = 32

interface Copy {
  qos: QoS
  retainAsPublished: boolean
  subscriptionIds: number[]
}

/**
 * Returns one copy per subscription identifier, in ascending order. Subscriptions with the same identifier, or with none,
 * share a copy at their highest QoS. The last of {@link COPIES_MAX} copies carries all remaining identifiers.
 */
export function copiesOf(subscriptions: readonly SubscriptionOptions[]): Copy[] {
  const copies: Copy[] = []
  let previousId = -1
  for (const { qos, retainAsPublished, subscriptionId } of subscriptions.toSorted(byIdentifier)) {
    const isNew = subscriptionId !== previousId
    if (isNew && copies.length < COPIES_MAX) copies.push({ qos, retainAsPublished, subscriptionIds: [] })
    const copy = copies.at(-1)!
    if (qos > copy.qos) copy.qos = qos
    copy.retainAsPublished ||= retainAsPublished
    if (isNew && subscriptionId !== 0) copy.subscriptionIds.push(subscriptionId)
    previousId = subscriptionId
  }
  return copies
}

/**
 * Appends the copies of a persistent session's overlapping subscriptions to `targets`. Those with QoS 1 or 2 form one
 * target, so that they are stored atomically. QoS 0 copies take another path, and each is a target.
 */
export function addCopyTargets(targets: InsertTarget[], matched: MatchedInbox, publication: Publication): void {
  const { inbox, incarnation, subscriptions } = matched
  const isOwn = inbox === publication.publisher
  const copies = copiesOf(isOwn ? subscriptions.filter(({ noLocal }) => !noLocal) : subscriptions).map((copy) => ({
    qos: Math.min(publication.qos, copy.qos) as QoS,
    retain: publication.retain && copy.retainAsPublished,
    subscriptionIds: copy.subscriptionIds,
  }))
  const count = targets.length
  const [first, ...others] = copies.filter(({ qos }) => qos > 0)
  if (first !== undefined) targets.push({ inbox, incarnation, ...first, ...(others.length > 0 && { copies: others }) })
  for (const copy of copies) {
    if (copy.qos === 0) targets.push({ inbox, incarnation, ...copy, isCopy: targets.length > count })
  }
}

/** Returns the number of queue entries that a message becomes. */
export function countCopies(targets: readonly InsertTarget[]): number {
  let count = targets.length
  for (let i = 0; i < targets.length; i++) count += targets[i]!.copies?.length ?? 0
  return count
}

const split = new WeakMap<LocalTarget, readonly LocalTarget[]>()

/** Returns the copies of a clean session's overlapping subscriptions. They are cached as long as `target` is. */
export function splitTarget(target: LocalTarget): readonly LocalTarget[] {
  const known = split.get(target)
  if (known !== undefined) return known
  const targets = copiesOf(target.overlapping!).map(({ qos, retainAsPublished, subscriptionIds }) => {
    const { subscriber } = target
    return {
      subscriber,
      qos,
      noLocal: false,
      retainAsPublished,
      subscriptionIds,
      overlapping: null,
      group: null,
    }
  })
  split.set(target, targets)
  return targets
}

function byIdentifier(a: SubscriptionOptions, b: SubscriptionOptions): number {
  return a.subscriptionId - b.subscriptionId
}
