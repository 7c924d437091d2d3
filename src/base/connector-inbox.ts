/**
 * The names of the inboxes that hold connectors' queues: `U+0001 c NAME / ID / PARTITION / PARTITIONS`. No client
 * session can start with U+0001, and the queue of a shared subscription continues with `o` or `s`. Names and the hash
 * are stored data, so they must never change.
 */
import { hashText, murmurFinish } from './hash.ts'
import type { InboxId } from './ids.ts'

export const CONNECTOR_MARK = '\u0001c'

/** Returns the prefix that the inbox names of all partitions of one connector share. */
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

/** Returns the partition of a topic or, for a client event, of a client id. */
export function partitionOf(key: string, partitions: number): number {
  return murmurFinish(hashText(key)) % partitions
}

/** Whether a connector's inbox is the partition that queues the messages of `topic`. */
export function queuesTopic(inbox: string, topic: string): boolean {
  const { partition, partitions } = parseConnectorInbox(inbox)
  return partitionOf(topic, partitions) === partition
}

/** Returns the name that stands for a connector where a client id is shown, as in events. */
export function connectorClientId(name: string): string {
  return `$connector/${name}`
}
