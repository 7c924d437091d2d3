/**
 * Numbers the records of a partition with slots, from which their stamps follow. A millisecond has `perMs` slots. A record
 * takes the first slot of its time, or else the slot after that of the previous offset, so a burst continues in the
 * following milliseconds:
 *
 *     slot(i) = max over j <= i of (timeMs(j) * perMs + i - j)
 *
 * Slots are not stored. They follow from offsets and times, so every replica, and a restored backup, gives the same ones.
 */
import type { Cursor } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { STAMP_LEAD_MS_MAX } from '../stamp.ts'
import { firstOfBlock } from './block.ts'
import { type PartitionName, SEGMENT_PART, segmentKey, segmentNumberAt, segmentPartKey, withNumber } from './schema.ts'

/** Maximum earlier blocks that are read for one block. A page ends once it has read as many in all. */
const PROBES_MAX = 256

type First = ReturnType<typeof firstOfBlock>

/** Finds the slots of one page's blocks, which must be given in ascending order. */
export class SlotFinder {
  /** The offset and the slot of each block's first record, in turn. */
  readonly found: number[] = []
  readonly #reader: Reader
  readonly #name: PartitionName
  readonly #perMs: number
  /** The end of the last block in `found`. */
  #end = 0
  #probes = 0
  /** The number of the segment that the search has gone back to. */
  #segment = 0

  constructor(reader: Reader, name: PartitionName, perMs: number) {
    this.#reader = reader
    this.#name = name
    this.#perMs = perMs
  }

  get isExhausted(): boolean {
    return this.#probes >= PROBES_MAX
  }

  add(segment: number, { offset, timeMs }: First, end: number): void {
    const perMs = this.#perMs
    // This bound also keeps the search from crossing a jump.
    const lowest = Math.max(0, offset - STAMP_LEAD_MS_MAX * perMs)
    const probesMax = this.#probes + PROBES_MAX
    let slot = timeMs * perMs
    this.#segment = segment
    for (let at = offset - 1; at >= lowest && this.#probes < probesMax;) {
      if (at < this.#end) {
        slot = Math.max(slot, this.found.at(-1)! + offset - this.found.at(-2)!)
        break
      }
      const earlier = this.#probe(at)
      if (earlier === null || earlier.offset < lowest) break
      slot = Math.max(slot, earlier.timeMs * perMs + offset - earlier.offset)
      // No earlier record is newer than this one, so only those this far back can raise the slot.
      at = Math.min(at, offset - (slot - earlier.timeMs * perMs) - 1)
    }
    this.found.push(offset, Math.min(slot, (timeMs + STAMP_LEAD_MS_MAX) * perMs))
    this.#end = end
  }

  /**
   * Returns the last block of the current segment that begins at or before an offset. If there is none, it goes back one
   * segment, and may return a later block of that. Returns null at the start of the range.
   */
  #probe(offset: number): First | null {
    for (let hasMoved = false; ; hasMoved = true) {
      this.#probes++
      const blocks = segmentPartKey(this.#name, this.#segment, SEGMENT_PART.block)
      const key = withNumber(blocks, offset + 1)
      // The first probe is for the offset before a block, at which another one ends. Reading that needs no cursor.
      const ending = this.#reader.get(key)
      if (ending !== undefined) return firstOfBlock(ending)
      const block = this.#read(blocks, segmentPartKey(this.#name, this.#segment, SEGMENT_PART.block + 1), (cursor) => {
        const next = cursor.seek(key) ? firstOfBlock(cursor.value) : null
        if (next !== null && next.offset <= offset) return next
        if (cursor.seekBefore(key)) return firstOfBlock(cursor.value)
        return hasMoved ? next : null
      })
      if (block !== null || hasMoved) return block
      const previous = this.#read(segmentKey(this.#name, 0), segmentKey(this.#name, this.#segment), (cursor) =>
        cursor.seekBefore() ? segmentNumberAt(this.#name, cursor.key) : null,
      )
      if (previous === null) return null
      this.#segment = previous
    }
  }

  #read<Result>(start: Uint8Array, end: Uint8Array, read: (cursor: Cursor) => Result): Result {
    const cursor = this.#reader.cursor({ start, end })
    try {
      return read(cursor)
    } finally {
      cursor.close()
    }
  }
}
