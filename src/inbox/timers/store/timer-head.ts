import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { timerHeadKey } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { createRecordReader, damaged } from '../../store/wire.ts'

const NO_KEY = Buffer.alloc(0)

/**
 * The header record of a range's index of pending timers, such as session expiries. It is stored at {@link
 * timerHeadKey}.
 */
export interface IndexHead {
  /**
   * The highest incarnation number that this range has given to a session. These numbers distinguish a session from
   * earlier ones with the same client id.
   */
  incarnation: number
  /**
   * The progress of rebuilding the index of session timers, such as expiries. Sessions are indexed in key order, and
   * this is the key of the next one. Null once the index is complete.
   */
  covered: Uint8Array | null
  /** True while the sessions of a failed node are being marked as offline in this range. */
  sweeping: boolean
  /**
   * The progress of deleting stale timers (since 0.6.0): the next timer's key, or an empty one at the
   * end. It is valid only while the range's end key has this hash, and a merge drops it.
   */
  pruned?: { endHash: number; next: Uint8Array }
}

export function readHead(txn: InboxTxn): IndexHead {
  const bytes = txn.get(timerHeadKey(txn.context.boundary.start))
  return bytes === undefined ? { incarnation: 0, covered: NO_KEY, sweeping: false } : decodeHead(bytes)
}

export function writeHead(txn: InboxTxn, head: IndexHead): void {
  txn.put(timerHeadKey(txn.context.boundary.start), encodeHead(head))
}

export function setSweeping(txn: InboxTxn, sweeping: boolean): void {
  const head = readHead(txn)
  if (head.sweeping !== sweeping) writeHead(txn, { ...head, sweeping })
}

/**
 * The format version of the header of the stored index of session timers. An index of version 1 is rebuilt on upgrade,
 * because it lacks the records needed to mark a failed node's sessions as offline.
 */
const HEAD_VERSION = 2
const COMPLETE = 1
const SWEEPING = 2
const PRUNED = 4

export function encodeHead(head: IndexHead): Uint8Array {
  const writer = new BinaryWriter(64)
  writer.u8(HEAD_VERSION)
  writer.varint(head.incarnation)
  writer.u8((head.covered === null ? COMPLETE : 0) | (head.sweeping ? SWEEPING : 0) | (head.pruned ? PRUNED : 0))
  writer.bytes(head.covered ?? NO_KEY)
  if (head.pruned) {
    writer.varint(head.pruned.endHash)
    writer.bytes(head.pruned.next)
  }
  return writer.finish()
}

export function decodeHead(bytes: Uint8Array): IndexHead {
  const reader = createRecordReader(bytes)
  const version = reader.u8()
  if (version !== HEAD_VERSION && version !== 1) throw damaged(`it has version ${version}`)
  const incarnation = reader.varint()
  const flags = reader.u8()
  const covered = reader.bytes()
  if (version === 1) return { incarnation, covered: NO_KEY, sweeping: false }
  return {
    incarnation,
    covered: (flags & COMPLETE) !== 0 ? null : Buffer.from(covered),
    sweeping: (flags & SWEEPING) !== 0,
    ...((flags & PRUNED) !== 0 && { pruned: { endHash: reader.varint(), next: Buffer.from(reader.bytes()) } }),
  }
}
