import type { Family, Write } from '../engine/engine.ts'
import type { ReplicaId, SnapshotMeta } from '../raft/index.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'

/**
 * Every message of a snapshot transfer carries the transfer's id, `stream`, which the sender chooses. A transfer is
 * aborted if its messages arrive out of order.
 */
interface InStream {
  stream: number
}

/** The first message of a snapshot transfer. The sender sends no data until the receiver grants flow control credit. */
export interface SnapshotOffer extends InStream {
  type: 'offer'
  from: ReplicaId
  to: ReplicaId
  /** The sending leader's term. */
  term: number
  /** The Raft log position of the snapshot. The transferred data is exactly the state at this position. */
  snapshot: SnapshotMeta
  descriptor: RangeDescriptor
}

export interface SnapshotChunk extends InStream {
  type: 'chunk'
  /** The chunk's sequence number, starting at 1. */
  number: number
  bytes: Uint8Array
  /**
   * A running checksum over the snapshot transfer's first message and all chunks up to this one, so it also detects
   * missing or reordered chunks.
   */
  checksum: number
}

export interface SnapshotEnd extends InStream {
  type: 'end'
  chunks: number
  /**
   * The checksum of the whole snapshot transfer. It covers all chunks and the metadata records in this final message.
   */
  checksum: number
  /**
   * The range's metadata records, such as its descriptor. The node that installs the snapshot writes them last, because
   * they mark the installation as complete.
   */
  last: readonly { key: Uint8Array; value: Uint8Array }[]
}

/** Flow control for a snapshot transfer: the sender may send chunks up to the sequence number `upTo`. */
export interface SnapshotCredit extends InStream {
  type: 'credit'
  upTo: number
}

export interface SnapshotDone extends InStream {
  type: 'done'
  /** The result of the snapshot transfer. `needless` means that the receiver's log already covers the snapshot. */
  outcome: 'installed' | 'needless'
}

/**
 * The message that aborts a snapshot transfer. Both the snapshot's sender and its receiver can send it. The transfer is
 * restarted from the beginning later.
 */
export interface SnapshotCancel extends InStream {
  type: 'cancel'
  reason: string
}

export type SnapshotMessage =
  SnapshotOffer | SnapshotChunk | SnapshotEnd | SnapshotCredit | SnapshotDone | SnapshotCancel

/**
 * Adds `bytes` to the running CRC-32 `before`, which starts at 0. The function is injected so that a native
 * implementation can be used, which is ten times faster than JavaScript.
 */
export type Checksum = (bytes: Uint8Array, before: number) => number

export interface FamilyWrite {
  family: Family
  write: Write
}

export interface SnapshotLimits {
  /** Size of a snapshot chunk in bytes. A value may span several chunks. */
  chunkBytes: number
  /**
   * Maximum number of snapshot chunks that the receiver has allowed but not yet written to disk. This bounds its memory
   * use.
   */
  windowChunks: number
  /**
   * The receiver adds a chunk to a write batch that waits for the disk, if that has fewer chunks and writes than these
   * limits. Clients' writes share the batch, so the limits bound their delay.
   */
  batchChunksMax: number
  batchWritesMax: number
  keyBytesMax: number
  /** Maximum size in bytes of one value in a snapshot. A value longer than a chunk is reassembled in memory. */
  valueBytesMax: number
  /**
   * The last message of a snapshot transfer carries the range's metadata records. This is their maximum total size in
   * bytes.
   */
  lastBytesMax: number
  /** A snapshot transfer is aborted after this long without a message from the other side. */
  silenceMsMax: number
  /**
   * How long a snapshot's sender waits for the receiver's first response. It is shorter than the timeout for later
   * messages, because a receiver that does not respond at all is probably offline.
   */
  answerMsMax: number
}

export const SNAPSHOT_LIMITS: SnapshotLimits = {
  chunkBytes: 256 << 10,
  windowChunks: 16,
  batchChunksMax: 8,
  batchWritesMax: 4_096,
  keyBytesMax: 128 << 10,
  valueBytesMax: 64 << 20,
  lastBytesMax: 1 << 20,
  silenceMsMax: 30_000,
  answerMsMax: 5_000,
}
