/** Which member of a shared group gets an entry: see `group.ts`. */

import {
  ASSIGN_MAX,
  assignedTo,
  give,
  type Opened,
  onlineMembers,
  publisherIn,
  putReturned,
  returnedEntries,
  roomOf,
} from './group-entries.ts'
import { dissolveLine, place, serveLines } from './group-ordered.ts'
import type { GroupMember } from './group-record.ts'
import type { Tally } from './records.ts'
import { isOrderedGroup, sequenceOf } from './schema.ts'
import type { Box, Draft } from './transaction.ts'

/** Called after an insert. */
export function assign(draft: Draft, box: Box, tally: Tally): void {
  const group = box.group.get()
  const online = group === null ? [] : onlineMembers(group)
  if (group === null || online.length === 0) return
  const opened = { box, tally, group }
  box.group.set(group)
  if (isOrdered(opened)) place(draft, opened, online)
  else assignAny(draft, opened, online)
}

/** Gives entries to members while there are both, in the order of the queue: first those that came back. */
export function assignAll(draft: Draft, opened: Opened): void {
  const online = onlineMembers(opened.group)
  if (online.length === 0) return
  if (!isOrdered(opened)) return assignAny(draft, opened, online)
  serveLines(draft, opened, online)
  place(draft, opened, online)
}

/** Each entry to anybody: round robin over those that have room. */
function assignAny(draft: Draft, opened: Opened, online: readonly GroupMember[]): void {
  const { box, tally, group } = opened
  if (online.every((member) => roomOf(opened, member, online.length) <= 0)) return
  let left = ASSIGN_MAX
  const returned = group.returned === 0 ? [] : returnedEntries(draft, opened)
  for (const { key } of returned) {
    const member = choose(opened, online)
    if (member === null) return
    draft.delete(key)
    group.returned--
    if (give(draft, opened, member, sequenceOf(key))) left--
  }
  // There may be more of them.
  if (group.returned > 0) return
  while (left > 0 && tally.window < tally.tail) {
    const sequence = tally.window + 1
    const isThere = sequence > tally.droppedTo && draft.entry(box, tally.incarnation, sequence) !== undefined
    const member = isThere ? choose(opened, online) : null
    if (isThere && member === null) return
    tally.window = sequence
    if (member === null) continue
    give(draft, opened, member, sequence)
    left--
  }
}

function choose(opened: Opened, online: readonly GroupMember[]): GroupMember | null {
  const { group } = opened
  for (let i = 0; i < online.length; i++) {
    const member = online[(group.turn + i) % online.length]!
    if (roomOf(opened, member, online.length) <= 0) continue
    group.turn = (group.turn + i + 1) % online.length
    return member
  }
  return null
}

function isOrdered({ box }: Opened): boolean {
  return isOrderedGroup(box.key)
}

/** Entries whose delivery has not begun go back to the group. */
export function giveBack(draft: Draft, opened: Opened, member: GroupMember): void {
  const ordered = isOrdered(opened)
  for (const { key, sequence, packetId } of assignedTo(draft, opened, member)) {
    if (packetId > 0) continue
    draft.delete(key)
    member.assigned--
    const value = draft.entry(opened.box, opened.tally.incarnation, sequence)
    if (value !== undefined) putReturned(draft, opened, sequence, ordered ? publisherIn(value) : '')
  }
  dissolveLine(draft, opened, member)
}
