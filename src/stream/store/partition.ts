// Hot path: every recorded message passes through `#add` on every replica.

import { unreachable } from '../../base/assert.ts'
import { NO_BYTES } from '../../domain/message.ts'
import { within } from '../../kv/engine/bytes.ts'
import { type Block, encodeBlock, indexKeysOf } from './block.ts'
import type { HeadCommand, Purged, StreamResponse } from './codec.ts'
import { countMarks, Deduplicator, nextGeneration } from './dedup.ts'
import { Directory } from './directory.ts'
import { areMarksExpired, isOverRetention, isTombstoneExpired, segmentBytesMax, segmentMsMax } from './retention.ts'
import {
  createHead,
  decodeHead,
  decodeSegment,
  encodeHead,
  encodeSegment,
  HEAD_PART,
  type Head,
  headKey,
  headPartKey,
  type PartitionName,
  partitionEnd,
  SEGMENT_PART,
  type Segment,
  segmentKey,
  segmentNumberAt,
  segmentPartKey,
  withNumber,
} from './schema.ts'
import type { Transaction } from './transaction.ts'

const BLOCK_BYTES_MAX = 32 * 1024
/** Maximum segments that one log entry expires in a partition. The retention driver continues with the rest. */
const EXPIRED_MAX = 32
/**
 * After a recovery, a partition continues at the time multiplied by this, and at least `JUMP_MIN` offsets further. That is
 * above the positions of its readers, which thus skip no new record, and below `OFFSET_MAX` until the year 2109.
 */
const JUMP_OFFSETS_PER_MS = 32
const JUMP_MIN = 2 ** 24
/** Only a jump takes a partition to this offset, by which a restore tells jumps from expired and purged records. */
const JUMPED_OFFSET_MIN = 2 ** 40
/** Maximum jumps that a head lists. Beyond it, the two oldest count as one. */
const JUMPS_MAX = 8

/** A partition's head after a log entry, or null if it was deleted. */
export interface HeadUpdate {
  name: PartitionName
  head: Head | null
}

/** Applies one log entry's commands to the head of a partition, and packs the appended records into blocks. */
export class Partition {
  readonly #txn: Transaction
  readonly #name: PartitionName
  readonly #key: Uint8Array
  readonly #head: Head
  readonly #directory: Directory
  #exists: boolean
  #dedup: Deduplicator | null = null
  /** The records that are not in a stored block yet. The head's `nextOffset` includes them, but its totals do not. */
  #block: Block | null = null
  #blockCapacity = 0

  constructor(txn: Transaction, name: PartitionName) {
    this.#txn = txn
    this.#name = name
    this.#key = headKey(name)
    const stored = txn.reader.get(this.#key)
    this.#exists = stored !== undefined
    this.#head = stored === undefined ? createHead() : decodeHead(stored)
    this.#directory = new Directory(txn.reader, name, this.#head)
  }

  apply(command: HeadCommand): StreamResponse {
    const head = this.#head
    const isLive = this.#exists && head.removedMs === 0
    if (command.type === 'append') {
      if (!isLive) return 'absent'
      if (command.dedup !== null) {
        this.#dedup ??= new Deduplicator(this.#txn.reader, this.#name, head)
        if (!this.#dedup.admit(command.dedup)) return 'repeated'
      }
      this.#add(head.nextOffset, this.#txn.nowMs, command.message)
      return 'recorded'
    }
    if (command.type === 'restore') {
      if (!isLive) return 'absent'
      this.#undoJumps(command.offset)
      if (command.offset < head.nextOffset) return 'repeated'
      if (command.after > head.nextOffset) return 'early'
      this.#advance(command.offset)
      this.#add(command.offset, Math.min(command.timeMs, this.#txn.nowMs), command.message)
      return 'recorded'
    }
    this.#storeBlock()
    switch (command.type) {
      case 'configure':
        return this.#configure(command)
      case 'repair':
        if (!this.#exists) this.#replaceLost()
        return this.#configure(command)
      case 'recovered':
        return isLive ? this.#jump() : null
      case 'remove':
        return this.#remove()
      case 'advance':
        if (!isLive) return 'absent'
        return command.after > head.nextOffset ? 'early' : this.#advance(command.offset)
      case 'countMarks':
        if (isLive) countMarks(head)
        return isLive ? null : 'absent'
      case 'expire':
        // Every entry that touches a head applies its retention.
        return this.#exists ? null : 'absent'
      case 'dropped':
        head.dropFrom = Math.max(head.dropFrom, Math.min(command.segment, head.dropTo))
        return this.#exists ? null : 'absent'
      case 'seal':
        return isLive ? this.#seal(command.start, command.end) : 'absent'
      case 'purged':
        return isLive ? this.#notePurged(command.end, command) : 'absent'
      default:
        return unreachable(command)
    }
  }

  /** Writes what is pending. Returns null if the partition did not exist and still does not. */
  finish(): HeadUpdate | null {
    if (!this.#exists) return null
    const { writes, nowMs } = this.#txn
    const head = this.#head
    if (isTombstoneExpired(head, nowMs)) {
      writes.push({ type: 'delete', key: this.#key })
      return { name: this.#name, head: null }
    }
    this.#storeBlock()
    this.#dedup?.flush(writes, nowMs)
    for (let count = 0; count < EXPIRED_MAX && isOverRetention(head, nowMs); count++) this.#expireFirst()
    if (areMarksExpired(head, nowMs)) nextGeneration(this.#name, head, writes, nowMs)
    writes.push({ type: 'put', key: this.#key, value: encodeHead(head) })
    return { name: this.#name, head }
  }

  #configure({
    version,
    retentionMs,
    retentionBytes,
  }: HeadCommand & { type: 'configure' | 'repair' }): null | 'absent' {
    const head = this.#head
    if (head.removedMs > 0) return 'absent'
    if (!this.#exists) head.generationMs = this.#txn.nowMs
    if (version >= head.version) Object.assign(head, { version, retentionMs, retentionBytes })
    this.#exists = true
    return null
  }

  #replaceLost(): void {
    this.#skipStoredSegments()
    this.#jump()
  }

  /** Numbers the next segment after those that a lost head left behind, so that they are dropped and never reused. */
  #skipStoredSegments(): void {
    const name = this.#name
    const cursor = this.#txn.reader.cursor({ start: segmentKey(name, 0), end: this.#key })
    try {
      const last = cursor.seekBefore() ? segmentNumberAt(name, cursor.key) : null
      this.#head.nextSegment = last === null ? (segmentNumberAt(name, this.#txn.boundary.start) ?? 0) : last + 1
    } finally {
      cursor.close()
    }
  }

  #jump(): null {
    return this.#advance(Math.max(this.#txn.nowMs * JUMP_OFFSETS_PER_MS, this.#head.nextOffset + JUMP_MIN), true)
  }

  /** A recovery during a restore jumps over the offsets of records that are still to come. No reader has seen them yet. */
  #undoJumps(offset: number): void {
    const head = this.#head
    const jumps = [...(head.jumps ?? [])]
    let next = head.nextOffset
    while (jumps.at(-1)?.end === next) next = jumps.pop()!.start
    if (next === head.nextOffset || offset < next) return
    Object.assign(head, { firstOffset: Math.min(head.firstOffset, next), nextOffset: next, jumps })
  }

  #remove(): null {
    if (!this.#exists) this.#skipStoredSegments()
    const { removedMs, dropFrom, nextSegment } = this.#head
    if (removedMs > 0) return null
    const name = this.#name
    this.#txn.write({ type: 'deleteRange', start: headPartKey(name, HEAD_PART.directory), end: partitionEnd(name) })
    const tombstone = { removedMs: Math.max(1, this.#txn.nowMs), dropFrom, dropTo: nextSegment, nextSegment }
    Object.assign(this.#head, createHead(), tombstone, { marks: undefined })
    this.#dedup = null
    this.#exists = true
    return null
  }

  #advance(offset: number, isJump = offset >= JUMPED_OFFSET_MIN && offset - this.#head.nextOffset >= JUMP_MIN): null {
    const head = this.#head
    if (offset <= head.nextOffset) return null
    if (isJump) {
      const jumps = [...(head.jumps ?? []), { start: head.nextOffset, end: offset }]
      if (jumps.length > JUMPS_MAX) jumps.splice(0, 2, { start: jumps[0]!.start, end: jumps[1]!.end })
      head.jumps = jumps
    }
    if (head.firstOffset === head.nextOffset) head.firstOffset = offset
    head.nextOffset = offset
    return null
  }

  #add(offset: number, givenMs: number, message: Buffer): void {
    const head = this.#head
    const timeMs = Math.max(givenMs, head.lastMs)
    if (this.#block === null || this.#block.timeMs !== timeMs || message.length > this.#blockCapacity) {
      this.#storeBlock()
      this.#block = { timeMs, offsets: [], messages: [] }
      this.#blockCapacity = Math.min(BLOCK_BYTES_MAX, segmentBytesMax(head))
    }
    this.#block.offsets.push(offset)
    this.#block.messages.push(message)
    this.#blockCapacity -= message.length
    head.nextOffset = offset + 1
    head.lastMs = timeMs
  }

  #storeBlock(): void {
    const block = this.#block
    if (block === null) return
    this.#block = null
    const { writes } = this.#txn
    const value = encodeBlock(block)
    const segment = this.#segmentFor(block, value.length)
    const end = block.offsets.at(-1)! + 1
    const key = withNumber(segmentPartKey(this.#name, segment.number, SEGMENT_PART.block), end)
    writes.push({ type: 'put', key, value })
    let bytes = value.length
    const index = segmentPartKey(this.#name, segment.number, SEGMENT_PART.index)
    for (const entry of indexKeysOf(index, end, block.messages).values()) {
      writes.push({ type: 'put', key: entry, value: NO_BYTES })
      bytes += entry.length
    }
    const head = this.#head
    if (head.messages === 0) head.oldestMs = block.timeMs
    if (head.closed === 0) head.expiryBaseMs = block.timeMs
    segment.end = end
    for (const each of [segment, head]) {
      each.messages += block.messages.length
      each.bytes += bytes
      each.newestMs = block.timeMs
    }
  }

  /** Returns the open segment, after replacing it if it is full, old, or outside this range since a split. */
  #segmentFor({ timeMs, offsets }: Block, bytes: number): Segment {
    const head = this.#head
    const { open } = head
    const { boundary } = this.#txn
    if (open !== null) {
      const fits = open.bytes + bytes <= segmentBytesMax(head) && timeMs - open.oldestMs < segmentMsMax(head)
      if (fits && within(segmentKey(this.#name, open.number), boundary)) return open
      this.#close(open)
    }
    const number = Math.max(head.nextSegment, segmentNumberAt(this.#name, boundary.start) ?? 0)
    head.nextSegment = number + 1
    const empty = { messages: 0, bytes: 0, purgedMessages: 0, purgedBytes: 0 }
    head.open = { number, start: offsets[0]!, end: offsets[0]!, oldestMs: timeMs, newestMs: timeMs, ...empty }
    return head.open
  }

  #close(open: Segment): void {
    this.#txn.write({ type: 'put', key: this.#directory.keyOf(open.end), value: encodeSegment(open) })
    this.#head.open = null
    this.#head.closed++
  }

  #seal(start: number, end: number): Segment | null {
    const segment = this.#directory.from(start)
    if (segment === null || segment.start >= end) return null
    if (segment === this.#head.open) this.#close(segment)
    return segment
  }

  /** The totals are cumulative, so a repeated or late report changes nothing, and the next one makes up for a lost one. */
  #notePurged(end: number, { messages, bytes, oldestMs, newestMs }: Purged): null {
    const key = this.#directory.keyOf(end)
    const stored = this.#txn.reader.get(key)
    const segment = stored === undefined ? null : decodeSegment(stored)
    if (segment === null || messages <= segment.purgedMessages) return null
    const head = this.#head
    head.messages -= messages - segment.purgedMessages
    head.bytes -= bytes - segment.purgedBytes
    if (messages < segment.messages) {
      const value = encodeSegment({ ...segment, purgedMessages: messages, purgedBytes: bytes, oldestMs, newestMs })
      this.#txn.write({ type: 'put', key, value })
    } else {
      this.#txn.write({ type: 'delete', key })
      head.closed--
    }
    head.newestMs = this.#directory.before(head.nextOffset)?.newestMs ?? 0
    this.#noteFirstSegment()
    return null
  }

  #expireFirst(): void {
    const head = this.#head
    const segment = this.#directory.from(head.firstOffset)!
    if (segment === head.open) head.open = null
    else {
      this.#txn.write({ type: 'delete', key: this.#directory.keyOf(segment.end) })
      head.closed--
    }
    head.messages -= segment.messages - segment.purgedMessages
    head.bytes -= segment.bytes - segment.purgedBytes
    head.firstOffset = segment.end
    this.#noteFirstSegment()
  }

  #noteFirstSegment(): void {
    const head = this.#head
    const first = this.#directory.from(head.firstOffset)
    head.oldestMs = first?.oldestMs ?? 0
    head.expiryBaseMs = first?.newestMs ?? 0
    head.dropTo = first?.number ?? head.nextSegment
  }
}
