import { BinaryWriter } from '../../base/binary.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { decodeSubscription, encodeSubscription, open } from './records.ts'

/** The stored membership of a shared group. */
export interface SharedGroupRecord {
  members: GroupMember[]
  /** Index in `members` of the member whose turn it is to receive a message (round robin). */
  turn: number
  /**
   * Number of entries in the shared subscription's queue that wait for a member. It counts the entries that a member
   * gave back unacknowledged. In an ordered group, it also counts those reserved for a particular member.
   */
  returned: number
}

export interface GroupMember {
  /** The client id of the shared subscription member, which also names its stored session. */
  inbox: string
  /** The incarnation of the member's session, which distinguishes it from earlier sessions with the same client id. */
  incarnation: number
  /** The member's subscription options. The granted QoS is applied at delivery [MQTT-4.8.2-3]. */
  options: SubscriptionOptions
  /**
   * The id of the connection through which this shared subscription member receives messages, or empty while it is
   * offline.
   */
  connection: string
  /**
   * The serial number of this member's latest connection. Each new connection of a session gets a higher number, so a
   * command with a lower number is outdated.
   */
  attachment: number
  /** The id of the node to which this shared subscription member is connected. */
  node: string
  /** Identifies the run (incarnation) of the node to which this shared subscription member is connected. */
  nodeIncarnation: number
  credit: number
  /** Number of queued messages assigned to this shared subscription member and not yet acknowledged. */
  assigned: number
  /**
   * The member's backlog in an ordered shared subscription: queue entries that are reserved for this member but not yet
   * delivered. `waiting` is their count, and `waitsFrom` is a lower bound of their sequence numbers.
   */
  waiting: number
  waitsFrom: number
  /**
   * In an ordered shared subscription, all queue entries that wait for this member have sequence numbers below this
   * one. It is set when the member's newest entries are dropped, so that later scans in the same command batch can stop
   * early. It is not stored.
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
  // Records from earlier releases lack these trailing fields. Such a record has no queue entries that are reserved for
  // a particular member.
  if (reader.left > 0) for (const member of group.members) member.nodeIncarnation = reader.varint()
  if (reader.left > 0) {
    for (const member of group.members) {
      member.waiting = reader.varint()
      member.waitsFrom = reader.varint()
    }
  }
  return group
}
