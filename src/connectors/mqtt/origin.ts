/**
 * Prevents bridged messages from looping. MQTT's No Local option does not cover loops between two connections of one
 * bridge, or around a ring of brokers.
 *
 * A bridge adds a user property (the origin mark) to each message that it forwards. The mark identifies the bridge and
 * the topic on the remote broker. If a message already has that mark, it has looped, and the bridge discards it.
 *
 * The mark includes the topic so that a response is not discarded when it copies the user properties of its request. A
 * loop that changes the topic on every round is stopped by a limit on the number of hops.
 */
import { hashText } from '../../base/bytes/hash.ts'
import type { UserProperties } from '../../mqtt/codec/packet.ts'

export const ORIGIN_PROPERTY = 'flockmq-origin'
export const HOPS_MAX = 8

export function originMark(connectorId: string, remoteTopic: string): string {
  return `${connectorId}.${(hashText(remoteTopic) >>> 0).toString(36)}`
}

/**
 * Returns the marks that bridges have added to a message's user properties, one for each bridge that forwarded it. They
 * are used to detect loops.
 */
export function originMarks(userProperties: UserProperties = []): string[] {
  return userProperties.filter(([name]) => name === ORIGIN_PROPERTY).map(([, value]) => value)
}
