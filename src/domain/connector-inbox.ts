/**
 * Builds the names of the stored queues (inboxes) of connectors. A name is U+0001 and the letter `c`, followed by
 * `connector name/connector id/partition number/partition count`.
 *
 * The prefix avoids collisions with other queues: no client id can start with U+0001, and shared subscriptions use
 * U+0001 with `o` or `s`. Stored data depends on these names and on the hash that picks a partition, so neither may
 * change.
 */
import { hashText, murmurFinish } from '../base/bytes/hash.ts'
import type { InboxId } from './ids.ts'

export const CONNECTOR_MARK = '\u0001c'

/** Returns the common name prefix of all stored queues of one connector. */
export function connectorInboxPrefix({ name, id }: { name: string; id: string }): string {
  return `${CONNECTOR_MARK}${name}/${id}/`
}

export function connectorInbox(connector: { name: string; id: string }, partition: number, of: number): InboxId {
  return `${connectorInboxPrefix(connector)}${partition}/${of}` as InboxId
}

export function isConnectorInbox(inbox: string): boolean {
  return inbox.charCodeAt(0) === 1 && inbox.charCodeAt(1) === 0x63
}

export function parseConnectorInbox(inbox: string): { name: string; partition: number; partitions: number } {
  const [name = '', , partition, partitions] = inbox.slice(CONNECTOR_MARK.length).split('/')
  return { name, partition: Number(partition), partitions: Number(partitions) }
}

/**
 * Chooses which of a connector's queues (partitions) gets a message, by hashing `key`. The key is the topic, or the
 * client id for a client event.
 */
export function partitionOf(key: string, partitions: number): number {
  return murmurFinish(hashText(key)) % partitions
}

/**
 * A connector's messages are spread over several queues (partitions) by topic. Returns whether messages on `topic`
 * belong in the queue named `inbox`.
 */
export function queuesTopic(inbox: string, topic: string): boolean {
  const { partition, partitions } = parseConnectorInbox(inbox)
  return partitionOf(topic, partitions) === partition
}

/** A connector has no client id. Returns the substitute that is shown for it, for example in events. */
export function connectorClientId(name: string): string {
  return `$connector/${name}`
}

/** The user property that names the connector which published a dead letter. It ends loops, so no rule may set it. */
export const DEAD_LETTER_CONNECTOR = 'dead-letter-connector'
