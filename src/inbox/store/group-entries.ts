/** Entries of a shared group's queue, and the members that have them: see `group.ts`. */
import type { FeedEntry } from '../contract.ts'
import type { Group, GroupMember } from './group-record.ts'
import { removeEntry } from './queue-entries.ts'
import { decodeEntry } from './queue-entry-codec.ts'
import type { Tally } from './records.ts'
import { after, PART_ASSIGNED, PART_RETURNED, partStart, sequenceKey, sequenceOf, textKey } from './schema.ts'
import type { Box, Draft } from './transaction.ts'
import { Reading } from './wire.ts'

/** Entries that one command assigns: bounds an entry of the log. The next trim goes on. */
export const ASSIGN_MAX = 1_024

const NOTHING: Uint8Array = Buffer.alloc(0)

export interface Opened {
  box: Box
  tally: Tally
  group: Group
}

export function onlineMembers({ members }: Group): GroupMember[] {
  return members.filter(({ connection }) => connection !== '')
}

/**
 * Entries that a member may be given now. It has its part of the queue at most, by number and by bytes: where it acknowledges
 * nothing, the others go on with the rest.
 * @param online members that are there
 */
export function roomOf({ tally }: Opened, { credit, assigned }: GroupMember, online: number): number {
  const { messages, bytes, limits } = tally
  const fitting = Math.min(limits.messagesMax, (limits.bytesMax * messages) / Math.max(1, bytes))
  return Math.min(credit, Math.max(1, Math.floor(fitting / (online + 1)))) - assigned
}

export function give(draft: Draft, opened: Opened, member: GroupMember, sequence: number): boolean {
  const { box, tally } = opened
  const value = draft.entry(box, tally.incarnation, sequence)
  if (value === undefined) return false
  draft.put(assignedKey(opened, member, sequence), NOTHING)
  member.assigned++
  draft.effects.push({
    type: 'assigned',
    name: box.name,
    member: member.inbox,
    connection: member.connection,
    entry: forMember(decodeEntry(sequence, 0, false, value), member),
  })
  return true
}

/** As the member's subscription asks for it. */
export function forMember(entry: FeedEntry, { options }: Pick<GroupMember, 'options'>): FeedEntry {
  if (entry.released) return entry
  entry.qos = entry.qos < options.qos ? entry.qos : options.qos
  entry.retain = entry.retain && options.retainAsPublished
  if (options.subscriptionId !== 0) entry.subscriptionIds = [options.subscriptionId]
  return entry
}

export interface Assigned {
  key: Uint8Array
  sequence: number
  /** 0 = delivery has not begun. */
  packetId: number
}

export function assignedTo(draft: Draft, opened: Opened, member: GroupMember): Assigned[] {
  if (member.assigned === 0) return []
  const prefix = assignedStart(opened, member)
  return draft.scan({ start: prefix, end: after(prefix) }).map(({ key, value }) => ({
    key,
    sequence: sequenceOf(key),
    packetId: value.length === 0 ? 0 : new Reading(value).varint(),
  }))
}

function assignedStart({ box, tally }: Opened, member: GroupMember): Buffer {
  return assignedPrefix(box.key, tally.incarnation, member.inbox)
}

/** Common prefix of the keys that record which entries a member has. */
export function assignedPrefix(start: Uint8Array, incarnation: number, member: string): Buffer {
  return textKey(partStart(start, incarnation, PART_ASSIGNED), `${member}\0`)
}

export function assignedKey(opened: Opened, member: GroupMember, sequence: number): Buffer {
  return sequenceKey(assignedStart(opened, member), sequence)
}

/** How many of what came back wait for nobody in particular. */
export function looseIn({ returned, members }: Group): number {
  return returned - members.reduce((sum, { waiting }) => sum + waiting, 0)
}

export function returnedEntries(
  draft: Draft,
  { box, tally }: Opened,
  limit = ASSIGN_MAX,
): { key: Uint8Array; value: Uint8Array }[] {
  const prefix = partStart(box.key, tally.incarnation, PART_RETURNED)
  return draft.scan({ start: sequenceKey(prefix, box.returnedFrom), end: after(prefix) }, limit)
}

/** The queue is full: the first one of those that came back gives way. False where there is none. */
export function dropReturned(draft: Draft, opened: Opened): boolean {
  const { box, tally, group } = opened
  const [first] = looseIn(group) === 0 ? [] : returnedEntries(draft, opened, 1)
  if (first === undefined) return false
  draft.delete(first.key)
  group.returned--
  box.group.set(group)
  const sequence = sequenceOf(first.key)
  box.returnedFrom = sequence + 1
  return removeEntry(draft, box, tally, sequence)
}

export function putReturned(draft: Draft, opened: Opened, sequence: number, publisher: string): void {
  const prefix = partStart(opened.box.key, opened.tally.incarnation, PART_RETURNED)
  draft.put(sequenceKey(prefix, sequence), Buffer.from(publisher))
  opened.box.returnedFrom = Math.min(opened.box.returnedFrom, sequence)
  opened.group.returned++
}

export function publisherIn(value: Uint8Array): string {
  return decodeEntry(0, 0, false, value).message?.publisher ?? ''
}
