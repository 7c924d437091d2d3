import { BinaryWriter } from '../../base/binary.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { decodeSubscription, encodeSubscription, open } from './records.ts'

/** The stored membership of a shared group. */
export interface SharedGroupRecord {
  members: GroupMember[]
  /** Index of the next member in round-robin order. */
  turn: number
  /**
   * Number of entries that wait for reassignment because a member gave them back, plus those in the members' backlogs.
   */
  returned: number
}

export interface GroupMember {
  /** Client id. */
  inbox: string
  /** Incarnation of the member's session. */
  incarnation: number
  /** The member's subscription options. The granted QoS is applied at delivery [MQTT-4.8.2-3]. */
  options: SubscriptionOptions
  /** The connection whose feed is open, or empty while the member is offline. */
  connection: string
  /**
   * The session's attach counter when the member last opened its feed. Commands with a lower value come from an older
   * connection.
   */
  attachment: number
  /** Node that holds the connection. */
  node: string
  /** Incarnation of the node that holds the member's connection. */
  nodeIncarnation: number
  credit: number
  /** Number of entries assigned to the member and not yet acknowledged. */
  assigned: number
  /**
   * Ordered groups only: the number of entries that wait for this member (its backlog), and a lower bound of their
   * sequence numbers.
   */
  waiting: number
  waitsFrom: number
  /**
   * Exclusive upper bound of the sequence numbers in the member's backlog. Set after its newest entries were dropped,
   * so that later scans in the same batch skip them. Not persisted.
   */
  waitsBefore?: number | undefined
}

const VERSION = 1

export function encodeGroup(group: SharedGroupRecord): Buffer {
  const writer = new BinaryWriter(64 + group.members.length * 64)
  writer.u8(VERSION)
  writer.varint(group.turn)
  writer.varint(group.returned)
  writer.varint(group.members.length)
  for (const member of group.members) {
    writer.text(member.inbox)
    writer.varint(member.incarnation)
    writer.bytes(encodeSubscription(member.options, false))
    writer.text(member.connection)
    writer.varint(member.attachment)
    writer.text(member.node)
    writer.varint(member.credit)
    writer.varint(member.assigned)
  }
  for (const { nodeIncarnation } of group.members) writer.varint(nodeIncarnation)
  if (group.members.every(({ waiting }) => waiting === 0)) return writer.finish()
  for (const { waiting, waitsFrom } of group.members) {
    writer.varint(waiting)
    writer.varint(waitsFrom)
  }
  return writer.finish()
}

export function decodeGroup(bytes: Uint8Array): SharedGroupRecord {
  const reader = open(bytes)
  const group: SharedGroupRecord = { turn: reader.varint(), returned: reader.varint(), members: [] }
  for (let left = reader.varint(); left > 0; left--) {
    group.members.push({
      inbox: reader.text(),
      incarnation: reader.varint(),
      options: decodeSubscription('', reader.bytes()).options,
      connection: reader.text(),
      attachment: reader.varint(),
      node: reader.text(),
      credit: reader.varint(),
      assigned: reader.varint(),
      nodeIncarnation: 0,
      waiting: 0,
      waitsFrom: 0,
    })
  }
  // Earlier releases did not store the trailing member fields. Without them, entries in a member's backlog are treated
  // as unassigned.
  if (reader.left > 0) for (const member of group.members) member.nodeIncarnation = reader.varint()
  if (reader.left > 0) {
    for (const member of group.members) {
      member.waiting = reader.varint()
      member.waitsFrom = reader.varint()
    }
  }
  return group
}
