/**
 * Creates, updates and deletes the stored queue (inbox) of a connector's partition, together with its subscription
 * routes. Every step is idempotent.
 */
import type { InboxKey, InboxSubscription } from '../../inbox/index.ts'
import type { Connector, ConnectorDefinition } from '../contract.ts'
import { backlogLimitsOf, localFilter } from '../options.ts'
import { partitionKey, type QueueParts } from './parts.ts'

type Parts = Pick<QueueParts, 'inbox' | 'dist'>

export async function ensurePartition(parts: Parts, connector: Connector, partition: number): Promise<void> {
  const { connectors } = parts.inbox
  const { version, definition } = connector
  const key = partitionKey(connector, partition)
  const wanted = subscriptionsOf(definition)
  const setup = { version, limits: { ...backlogLimitsOf(definition.backlog), filtersMax: 0 }, subscriptions: wanted }
  const before = await connectors.configure(key, { ...setup, routed: false })
  if (before === null || before.version > version) return
  const { incarnation } = before
  // Add the routes of the connector's new filters before removing the old ones. A topic that matches both is then never
  // without a route.
  await changeRoutes(parts, key, incarnation, 'add', wanted)
  await changeRoutes(parts, key, incarnation, 'remove', without(before.subscriptions, wanted))
  const after = await connectors.configure(key, { ...setup, routed: true })
  if (after?.version === version) return
  // The connector was changed or deleted while its subscriptions were being added to the routing table. Correct the
  // routing table to match the subscriptions that the connector has now.
  const current = after?.subscriptions ?? []
  await changeRoutes(parts, key, incarnation, 'add', current)
  await changeRoutes(parts, key, incarnation, 'remove', without(wanted, current))
}

/**
 * Deletes the queue of one connector partition, and then its subscription routes. A crash in between leaves stale
 * routes. The range leader or the next matching publish removes those.
 */
export async function removePartition(parts: Parts, connector: Connector, partition: number): Promise<void> {
  const key = partitionKey(connector, partition)
  const last = await parts.inbox.connectors.retire(key)
  if (last !== null) await changeRoutes(parts, key, last.incarnation, 'remove', last.subscriptions)
}

function changeRoutes(
  { dist }: Parts,
  { tenant, inbox }: InboxKey,
  incarnation: number,
  op: 'add' | 'remove',
  subscriptions: readonly InboxSubscription[],
): Promise<unknown> {
  return Promise.all(
    subscriptions.map(({ filter, options }) =>
      dist.change({ op, tenant, filter, receiver: { kind: 'inbox', inbox, options }, incarnation }),
    ),
  )
}

function without(all: readonly InboxSubscription[], others: readonly InboxSubscription[]): InboxSubscription[] {
  return all.filter(({ filter }) => !others.some((other) => other.filter === filter))
}

/**
 * Returns the subscriptions that a connector needs for its outbound forwarding rules. Rules with the same topic filter
 * share one subscription, which gets their highest QoS.
 */
function subscriptionsOf({ out }: ConnectorDefinition): InboxSubscription[] {
  const highest = new Map<string, 0 | 1>()
  for (const rule of out) {
    const filter = localFilter(rule)
    highest.set(filter, rule.qos > 0 ? 1 : (highest.get(filter) ?? 0))
  }
  return [...highest].map(([filter, qos]) => {
    return { filter, options: { qos, noLocal: false, retainAsPublished: true, subscriptionId: 0 }, pending: false }
  })
}
