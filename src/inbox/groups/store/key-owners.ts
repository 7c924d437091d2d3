/**
 * Decides which connected member of an ordered group *owns* a key, and so gets its next entries. A change of the result
 * must set `needsReview`, unless it only moves the keys of a member that has left.
 */

import { pinnedMember, pinOfKey } from '../../dead-letters/store/suspect-pins.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import type { GroupContext } from './group-entries.ts'
import type { GroupMember, SharedGroupRecord } from './group-record.ts'
import { hashKey, rendezvousByHash } from './rendezvous.ts'

/** Keys avoid a member with a small Maximum Packet Size in 16 buckets, which bounds the record and the number of reviews. */
const BUCKET_SHIFT = 28
/** A bucket returns to all members once its large entry is finished, but not before this many ms. */
const LARGE_ENTRY_MS = 30_000

/** @param online must not be empty */
export function ownerOf(group: SharedGroupRecord, online: readonly GroupMember[], keyHash: number): GroupMember {
  const { handover } = group
  if (handover === undefined || handover.largeEntries.length === 0) return chooseOwner(group, online, keyHash)
  const large = handover.largeEntries.find(({ bucket }) => bucket === keyHash >>> BUCKET_SHIFT)
  if (large === undefined) return chooseOwner(group, online, keyHash)
  const bytes = Math.min(large.bytes, largestLimit(online))
  const fitting = online.filter((member) => limitOf(member) >= bytes)
  return chooseOwner(group, fitting, keyHash)
}

function chooseOwner(group: SharedGroupRecord, members: readonly GroupMember[], keyHash: number): GroupMember {
  const candidates = members.some(wasDenied) ? permitted(members, keyHash) : members
  return pinnedMember(pinOfKey(group, keyHash), candidates) ?? rendezvousByHash(keyHash, candidates)
}

function wasDenied({ deniedBuckets = 0 }: GroupMember): boolean {
  return deniedBuckets !== 0
}

/** Returns the members that have lacked no permission in the key's bucket, or all if each of them has. */
function permitted(members: readonly GroupMember[], keyHash: number): readonly GroupMember[] {
  const others = members.filter(({ deniedBuckets = 0 }) => (deniedBuckets & bucketBit(keyHash)) === 0)
  return others.length > 0 ? others : members
}

/** Makes a key's bucket avoid a member that may not receive one of its jobs, until that member connects again. */
export function avoidMember({ handover }: SharedGroupRecord, member: GroupMember, keyHash: number): void {
  const buckets = (member.deniedBuckets ?? 0) | bucketBit(keyHash)
  if (buckets !== member.deniedBuckets) handover!.needsReview = true
  member.deniedBuckets = buckets
}

/** Lets a member own all keys again. */
export function forgetDenials({ handover }: SharedGroupRecord, member: GroupMember): void {
  if (!wasDenied(member)) return
  member.deniedBuckets = 0
  if (handover !== undefined) handover.needsReview = true
}

function bucketBit(keyHash: number): number {
  return 1 << (keyHash >>> BUCKET_SHIFT)
}

/**
 * Returns true, and takes the key from `member`, if an entry may exceed its Maximum Packet Size and another member
 * accepts more. If the member declined the entry instead, the key's later entries would overtake it. A stored entry is
 * larger than its PUBLISH packet.
 */
export function divertIfTooLarge(
  txn: InboxTxn,
  { inbox, queue, group }: GroupContext,
  online: readonly GroupMember[],
  member: GroupMember,
  sequence: number,
  key: string | Uint8Array,
): boolean {
  const { handover } = group
  if (handover === undefined || !member.packetBytesMax || member.packetBytesMax >= largestLimit(online)) return false
  const bytes = txn.entry(inbox, queue.incarnation, sequence)?.length ?? 0
  if (bytes <= member.packetBytesMax) return false
  const bucket = hashKey(key) >>> BUCKET_SHIFT
  handover.largeEntries = handover.largeEntries.filter((large) => large.bucket !== bucket)
  handover.largeEntries.push({ bucket, bytes, sequence, atMs: Math.ceil(txn.nowMs) })
  handover.needsReview = true
  return true
}

export function forgetLargeEntries(txn: InboxTxn, { inbox, queue, group }: GroupContext): void {
  const handover = group.handover!
  const kept = handover.largeEntries.filter(
    ({ sequence, atMs }) =>
      txn.nowMs < atMs + LARGE_ENTRY_MS || txn.entry(inbox, queue.incarnation, sequence) !== undefined,
  )
  if (kept.length < handover.largeEntries.length) handover.needsReview = true
  handover.largeEntries = kept
}

function limitOf({ packetBytesMax }: GroupMember): number {
  return packetBytesMax || Number.POSITIVE_INFINITY
}

function largestLimit(members: readonly GroupMember[]): number {
  let largest = 0
  for (const member of members) largest = Math.max(largest, limitOf(member))
  return largest
}
