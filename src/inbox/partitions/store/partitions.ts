/**
 * Names and numbers of the partitions of a shared subscription's queue (since 0.4.0). Stored data
 * depends on all of them.
 *
 * Partitions form a tree, as in extendible hashing. Partition `p` with the depth `d` takes the messages whose hash ends
 * in the `d` bits of `p`. A division gives those with the next bit set to its *child*, `p + 2^d`. Partition 0, the *root*,
 * is the queue that a group starts with, and the only one that has a route.
 */
import type { InboxId } from '../../../domain/ids.ts'

export const PARTITIONS_MAX = 32
/** Outside the store, an entry's sequence number includes its partition times this, which makes it unique in its group. */
const SEQUENCE_STEP = 10_000_000_000_000
/** Follows the root's name. No topic filter can end in it, and it sorts the partitions by number behind their root. */
const SUFFIX = /\p{Cc}\+(\d\d)\0?$/u

export function partitionInbox(root: InboxId, partition: number): InboxId {
  return partition === 0 ? root : (`${root}\u0001+${String(partition).padStart(2, '0')}` as InboxId)
}

/** @param name the name of a group's inbox, or its key prefix as a string */
export function partitionIn(name: string): number {
  return Number(SUFFIX.exec(name.slice(-5))?.[1] ?? 0)
}

export function rootInbox(inbox: InboxId): InboxId {
  return partitionIn(inbox) === 0 ? inbox : (inbox.slice(0, -4) as InboxId)
}

/** Returns the key prefix of a partition, given that of the root. */
export function partitionStart(root: Uint8Array, partition: number): Uint8Array {
  if (partition === 0) return root
  return Buffer.concat([root.subarray(0, -1), Buffer.from(`${partitionInbox('' as InboxId, partition)}\0`)])
}

/** Returns the depth that a partition has when it is created. */
export function firstDepth(partition: number): number {
  return 32 - Math.clz32(partition)
}

export function childrenOf(partition: number, depth: number): number[] {
  const first = firstDepth(partition)
  return Array.from({ length: depth - first }, (_, i) => partition + 2 ** (first + i))
}

/** Returns the child that takes a hash, or null if the partition keeps it. */
export function childFor(partition: number, depth: number, hash: number): number | null {
  for (let bit = firstDepth(partition); bit < depth; bit++) if ((hash >>> bit) & 1) return partition + 2 ** bit
  return null
}

export function sequenceBase(partition: number): number {
  return partition * SEQUENCE_STEP
}

export function partitionOfSequence(sequence: number): number {
  return Math.floor(sequence / SEQUENCE_STEP)
}
