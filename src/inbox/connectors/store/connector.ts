/**
 * State machine commands for the queues that hold a connector's outgoing messages. Each queue is stored as a persistent
 * session that never expires, plus one extra record. Unlike a CONNECT, a command that configures the queue causes no
 * session takeover, so the node that reads the queue is not interrupted.
 */

import { BOOLEAN, VARINT } from '../../../base/bytes/fields.ts'
import type { ConnectorInboxSetup, ConnectorInboxState } from '../../contract.ts'
import { LIMITS, toQueueLimits } from '../../queue/store/queue-record.ts'
import { create, endSession, subscriptionsOf } from '../../sessions/store/session.ts'
import { NEVER_SECONDS } from '../../sessions/store/session-record.ts'
import { encodeSubscription, SUBSCRIPTIONS } from '../../sessions/store/subscription-record.ts'
import type { Keyed } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import { PART_FILTER, partStart, textKey } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'

const SETUP = { version: VARINT, routed: BOOLEAN, limits: LIMITS, subscriptions: SUBSCRIPTIONS }

export const CONNECTOR_COMMANDS = {
  configure: defineCommand(28, configure, SETUP, { changesRoutes: true }),
  retire: defineCommand(29, retire, {}, { changesRoutes: true }),
}

type Configured = (ConnectorInboxState & { type: 'configured' }) | 'none'

/**
 * Creates a connector's queue, or updates its limits and subscriptions. Does nothing if a later version of the
 * configuration is stored.
 *
 * Changing subscriptions takes two commands, because the queue must know every subscription that the routing table may
 * hold for it:
 * 1. Before the routing table is updated, the first marks the affected subscriptions as pending.
 * 2. Afterwards, the second (with `routed` set) confirms the wanted subscriptions and deletes the rest.
 */
function configure(txn: InboxTxn, command: Keyed & ConnectorInboxSetup): Configured {
  const inbox = txn.inbox(command.key)
  const record = inbox.connector.get() ?? { version: 0, dropped: 0, refusingUntilMs: 0, retired: false }
  if (record.retired) return 'none'
  const session = inbox.session.get() ?? {
    ...create(txn, inbox, command.limits),
    expirySeconds: NEVER_SECONDS,
    detachedAtMs: txn.nowMs,
  }
  if (command.version >= record.version) {
    inbox.connector.set({ ...record, version: command.version })
    inbox.queue.set({ ...inbox.queue.get()!, limits: toQueueLimits(command.limits) })
    const prefix = partStart(inbox.key, session.incarnation, PART_FILTER)
    const stored = new Map(subscriptionsOf(txn, inbox, session).map((each) => [each.filter, each]))
    for (const { filter, options } of command.subscriptions) {
      const before = stored.get(filter)
      const isRouted = command.routed || (before?.pending === false && before.options.qos === options.qos)
      txn.put(textKey(prefix, filter), encodeSubscription(options, !isRouted))
      stored.delete(filter)
    }
    for (const { filter, options } of stored.values()) {
      if (command.routed) txn.delete(textKey(prefix, filter))
      else txn.put(textKey(prefix, filter), encodeSubscription(options, true))
    }
    session.filters = command.subscriptions.length + (command.routed ? 0 : stored.size)
    inbox.session.set(session)
  }
  const { version } = inbox.connector.get()!
  const subscriptions = subscriptionsOf(txn, inbox, session)
  return { type: 'configured', version, incarnation: session.incarnation, subscriptions }
}

/**
 * Deletes a connector's queue and leaves a tombstone. Without the tombstone, a node with an outdated list of connectors
 * could create the queue again. That queue would have no reader, so it would fill up and refuse publishers.
 */
function retire(txn: InboxTxn, { key }: Keyed): Configured {
  const inbox = txn.inbox(key)
  inbox.connector.set({ version: 0, dropped: 0, refusingUntilMs: 0, retired: true })
  const session = inbox.session.get()
  if (session === null) return 'none'
  const subscriptions = subscriptionsOf(txn, inbox, session)
  endSession(txn, inbox, session, 'removed', subscriptions)
  return { type: 'configured', version: 0, incarnation: session.incarnation, subscriptions }
}
