/** Stores a connector's dead letters in its dead-letter queue, and returns the outbound ones to its backlog. */
import { BrokerError } from '../../base/errors.ts'
import { partitionOf } from '../../domain/connector-inbox.ts'
import { deadLetterInbox } from '../../domain/dead-letter-inbox.ts'
import type { Message } from '../../domain/message.ts'
import { type InboxKey, type InsertTarget, queueFull } from '../../inbox/index.ts'
import type { Connector, ConnectorDeadLetter } from '../contract.ts'
import { partitionKey, type QueueParts } from './parts.ts'

/** All partitions share the queue. It has no connector id in its name, so that a restore needs none. */
export function deadLetterKey({ tenant, name }: Pick<Connector, 'tenant' | 'name'>): InboxKey {
  return { tenant, inbox: deadLetterInbox({ kind: 'connector', name }) }
}

export async function addDeadLetter(
  { inbox: { deadLetters }, hlc, clock }: QueueParts,
  connector: Connector,
  message: Message,
  { kind, ...letter }: ConnectorDeadLetter,
): Promise<boolean> {
  if (!deadLetters.isEnabled) return false
  const isOutbound = kind === 'message' || kind === 'event'
  const stopped = deadLetters.ceilingRefusal(deadLetterKey(connector), isOutbound)
  if (stopped !== null) throw stopped
  const stored = isOutbound ? message : { ...message, timestamp: message.timestamp || hlc.next(clock.now()) }
  const reason = isOutbound ? 'rejected' : 'unpublishable'
  // A limit would stall the connector, whose dead letters can only be retried through its backlog.
  await deadLetters.add(deadLetterKey(connector), stored, { ...letter, reason, context: kind })
  return true
}

/** Appends a message or a client event to the queue of its partition. It gets a new id there. */
export function requeue(
  { inbox }: QueueParts,
  connector: Connector,
  message: Message,
  isEvent: boolean,
): Promise<void> {
  const partition = partitionOf(isEvent ? message.publisher : message.topic, connector.definition.partitions)
  const key = partitionKey(connector, partition)
  const delivery = { qos: 1, retain: message.retain, standing: isEvent, subscriptionIds: [] } as const
  const target: InsertTarget = { inbox: key.inbox, incarnation: 0, ...delivery }
  return new Promise((resolve, reject) => {
    inbox.insert(key.tenant, { message, targets: [target], dedup: null }, (error, results) => {
      const result = results?.[0]
      if (error !== null) reject(error)
      else if (result === 'full' || result === 'dropped') reject(queueFull(key.inbox))
      else if (result === 'absent') reject(new BrokerError('UNAVAILABLE', "The connector's queue does not exist"))
      else resolve()
    })
  })
}
