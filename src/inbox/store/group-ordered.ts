/**
 * Ordered groups: each publisher has one member, and what that one has no room for waits in a line of its own. So nobody waits for
 * another member, and nothing of a publisher overtakes. Entries come to their members in the order of the queue: what was given
 * back first, then what is above the window.
 */

import {
  ASSIGN_MAX,
  give,
  looseIn,
  type Opened,
  onlineMembers,
  publisherIn,
  putReturned,
  returnedEntries,
  roomOf,
} from './group-entries.ts'
import type { Group, GroupMember } from './group-record.ts'
import { removeEntry } from './queue-entries.ts'
import { rendezvous } from './rendezvous.ts'
import { after, PART_RETURNED, partStart, sequenceKey, sequenceOf, textKey } from './schema.ts'
import type { Draft } from './transaction.ts'

/** After an insert, or where members have changed: each entry goes to its publisher's member, or into that one's line. */
export function place(draft: Draft, opened: Opened, online: readonly GroupMember[]): void {
  // Who has something comes again with an acknowledgement. For the others it is looked at once how far it takes.
  while (placeSome(draft, opened, online)) if (online.every(({ assigned }) => assigned > 0)) return
}

/** True where there may be more. */
function placeSome(draft: Draft, opened: Opened, online: readonly GroupMember[]): boolean {
  const { box, tally, group } = opened
  const loose = looseIn(group)
  const returned = loose === 0 ? [] : returnedEntries(draft, opened, Math.min(loose, ASSIGN_MAX))
  for (const { key, value } of returned) {
    draft.delete(key)
    group.returned--
    placeOne(draft, opened, online, sequenceOf(key), Buffer.from(value).toString())
  }
  if (returned.length > 0) return true
  tally.window = Math.max(tally.window, Math.min(tally.droppedTo, tally.tail))
  for (let left = ASSIGN_MAX; left > 0 && tally.window < tally.tail; left--) {
    const value = draft.entry(box, tally.incarnation, ++tally.window)
    if (value !== undefined) placeOne(draft, opened, online, tally.window, publisherIn(value))
  }
  return tally.window < tally.tail
}

function placeOne(
  draft: Draft,
  opened: Opened,
  online: readonly GroupMember[],
  sequence: number,
  publisher: string,
): void {
  const member = rendezvous(publisher, online)
  if (member.waiting === 0 && roomOf(opened, member, online.length) > 0) {
    give(draft, opened, member, sequence)
    return
  }
  draft.put(sequenceKey(lineOf(opened, member), sequence), Buffer.from(publisher))
  member.waitsFrom = member.waiting === 0 ? sequence : Math.min(member.waitsFrom, sequence)
  if (member.waitsBefore !== undefined && sequence >= member.waitsBefore) member.waitsBefore = undefined
  member.waiting++
  opened.group.returned++
}

/** Gives members what waits for them, as far as they have room. */
export function serveLines(draft: Draft, opened: Opened, online: readonly GroupMember[]): void {
  for (const member of online) {
    if (member.waiting === 0) continue
    const room = Math.min(roomOf(opened, member, online.length), ASSIGN_MAX)
    if (room <= 0) continue
    for (const { key } of waitingFor(draft, opened, member, room)) {
      const sequence = sequenceOf(key)
      leaveLine(draft, opened, member, key)
      member.waitsFrom = sequence + 1
      give(draft, opened, member, sequence)
    }
  }
}

/** The member has come: publishers that are its own now wait for nobody else. */
export function moveLines(draft: Draft, opened: Opened, online: readonly GroupMember[], member: GroupMember): void {
  for (const other of online) {
    if (other === member || other.waiting === 0) continue
    for (const { key, value } of waitingFor(draft, opened, other)) {
      const publisher = Buffer.from(value).toString()
      if (rendezvous(publisher, online) === member) breakLine(draft, opened, other, key, publisher)
    }
  }
}

/** The member has gone: what waits for it is for others. */
export function dissolveLine(draft: Draft, opened: Opened, member: GroupMember): void {
  if (member.waiting === 0) return
  for (const { key, value } of waitingFor(draft, opened, member)) {
    breakLine(draft, opened, member, key, Buffer.from(value).toString())
  }
}

/** The queue is full: the first one in the longest line gives way. False where nobody waits. */
export function shortenLine(draft: Draft, opened: Opened): boolean {
  const longest = longestLine(opened.group)
  const [first] = longest.waiting === 0 ? [] : waitingFor(draft, opened, longest, 1)
  if (first === undefined) return false
  const sequence = sequenceOf(first.key)
  leaveLine(draft, opened, longest, first.key)
  longest.waitsFrom = sequence + 1
  return removeEntry(draft, opened.box, opened.tally, sequence)
}

/**
 * The same where the newest are to give way: the last one in the longest line, for a new one of `publisher`. False where that
 * would wait in a line as long, and so is to give way itself.
 */
export function cutLine(draft: Draft, opened: Opened, publisher: string): boolean {
  const longest = longestLine(opened.group)
  if (longest.waiting === 0) return false
  if (rendezvous(publisher, onlineMembers(opened.group)).waiting + 1 >= longest.waiting) return false
  const line = lineOf(opened, longest)
  const { waitsFrom, waitsBefore } = longest
  const end = waitsBefore === undefined ? after(line) : sequenceKey(line, waitsBefore)
  const last = draft.last({ start: sequenceKey(line, waitsFrom), end })
  if (last === null) return false
  leaveLine(draft, opened, longest, last)
  longest.waitsBefore = sequenceOf(last)
  return removeEntry(draft, opened.box, opened.tally, longest.waitsBefore)
}

/** Whose line is the longest; where nobody waits it is empty. */
function longestLine({ members }: Group): GroupMember {
  return members.reduce((a, b) => (b.waiting > a.waiting ? b : a))
}

function waitingFor(draft: Draft, opened: Opened, member: GroupMember, limit?: number) {
  const line = lineOf(opened, member)
  return draft.scan({ start: sequenceKey(line, member.waitsFrom), end: after(line) }, limit)
}

function leaveLine(draft: Draft, { box, group }: Opened, member: GroupMember, key: Uint8Array): void {
  draft.delete(key)
  box.group.set(group)
  group.returned--
  member.waiting--
}

function breakLine(draft: Draft, opened: Opened, member: GroupMember, key: Uint8Array, publisher: string): void {
  draft.delete(key)
  opened.group.returned--
  member.waiting--
  putReturned(draft, opened, sequenceOf(key), publisher)
}

function lineOf({ box, tally }: Opened, { inbox }: GroupMember): Buffer {
  return textKey(partStart(box.key, tally.incarnation, PART_RETURNED), `${inbox}\0`)
}
