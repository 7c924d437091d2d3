/**
 * Prevents message loops that MQTT's No Local option cannot: between the connections of one bridge, and around a ring
 * of brokers.
 *
 * A bridge adds a user property, the origin mark, to each message that it forwards. The mark names the connector and
 * the remote topic. The bridge discards a message that already has the same mark. A response that copies its request's
 * user properties is not discarded, because its topic differs. A loop that changes the topic on every round is stopped
 * by the hop limit.
 */
import { hashText } from '../../base/hash.ts'
import type { UserProperties } from '../../mqtt/codec/packet.ts'

export const ORIGIN_PROPERTY = 'flockmq-origin'
export const HOPS_MAX = 8

export function originMark(connectorId: string, remoteTopic: string): string {
  return `${connectorId}.${(hashText(remoteTopic) >>> 0).toString(36)}`
}

/**
 * Each bridge that forwards a message adds a user property, which is used to detect loops. Returns the values of those
 * properties.
 */
export function originMarks(userProperties: UserProperties = []): string[] {
  return userProperties.filter(([name]) => name === ORIGIN_PROPERTY).map(([, value]) => value)
}
