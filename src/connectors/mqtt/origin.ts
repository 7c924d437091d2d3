/**
 * Origin marks stop the loops that No Local cannot: between the connections of one bridge, and around a ring of brokers.
 *
 * A bridge adds a user property to each message that it carries, and discards a message that already has that property.
 * The value names the connector and the remote topic. A response that copies the user properties of its request has
 * another topic, and so passes. A loop that changes the topic on every round ends at the hop limit.
 */
import { hashText } from '../../base/hash.ts'
import type { UserProperties } from '../../mqtt/codec/packet.ts'

export const ORIGIN_PROPERTY = 'flockmq-origin'
export const HOPS_MAX = 8

export function originMark(connectorId: string, remoteTopic: string): string {
  return `${connectorId}.${(hashText(remoteTopic) >>> 0).toString(36)}`
}

/** Returns the marks of the bridges that a message has crossed. */
export function originMarks(userProperties: UserProperties = []): string[] {
  return userProperties.filter(([name]) => name === ORIGIN_PROPERTY).map(([, value]) => value)
}
