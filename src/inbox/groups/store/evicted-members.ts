/**
 * The sessions that a full group has evicted, and that still subscribe to it (feature gate `offline-members`). The root
 * partition has one record for each, outside the member list that every batch of commands rewrites. Before the last
 * persistent member leaves, one of them takes its place, so the group lasts as long as any session subscribes.
 */

import { BinaryWriter } from '../../../base/bytes/binary.ts'
import type { SubscriptionOptions } from '../../../dist/index.ts'
import { decodeSubscription, encodeSubscription } from '../../sessions/store/subscription-record.ts'
import { open, RECORD_VERSION } from '../../store/records.ts'
import { KIND_EVICTED, textKey, textOf, withKind } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import type { GroupMember } from './group-record.ts'

export interface EvictedMember {
  member: string
  incarnation: number
  options: SubscriptionOptions
}

function evictedKey(root: Uint8Array, member: string): Buffer {
  return textKey(withKind(root, KIND_EVICTED), member)
}

export function decodeEvicted(value: Uint8Array): Omit<EvictedMember, 'member'> {
  const reader = open(value)
  return { incarnation: reader.varint(), options: decodeSubscription('', reader.bytes()).options }
}

export function rememberEvicted(txn: InboxTxn, root: Uint8Array, { inbox, incarnation, options }: GroupMember): void {
  const writer = new BinaryWriter(16)
  writer.u8(RECORD_VERSION)
  writer.varint(incarnation)
  writer.bytes(encodeSubscription(options, false))
  txn.put(evictedKey(root, inbox), writer.finish())
}

/** Deletes a session's record, unless it is of a later incarnation. Null matches any. */
export function forgetEvicted(txn: InboxTxn, root: Uint8Array, member: string, incarnation: number | null): void {
  const key = evictedKey(root, member)
  const value = txn.get(key)
  if (value !== undefined && (incarnation === null || decodeEvicted(value).incarnation <= incarnation)) txn.delete(key)
}

export function firstEvicted(txn: InboxTxn, root: Uint8Array): EvictedMember | null {
  const start = withKind(root, KIND_EVICTED)
  const [row] = txn.scan({ start, end: withKind(root, KIND_EVICTED + 1) }, 1)
  return row === undefined ? null : { member: textOf(row.key, start), ...decodeEvicted(row.value) }
}
