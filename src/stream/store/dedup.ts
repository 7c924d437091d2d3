import type { Write } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { isMarked, type Marks, mark } from '../../kv/range/dedup-marks.ts'
import type { AppendCommand } from './codec.ts'
import { decodeMarks, encodeMarks, generationKey, type Head, type PartitionName, withText } from './schema.ts'

/**
 * A generation ends when it has `min` publishers and is `GENERATION_MS` old, or when it has `max`. The retention can end it
 * earlier: see `areMarksExpired`.
 */
const PUBLISHERS = { min: 65_536, max: 1_048_576 }
const GENERATION_MS = 24 * 3_600_000
/** The assumed size of a mark that was written before marks were counted. */
const MARK_BYTES = 64

/**
 * Recognizes the repeated messages of a partition during one log entry. Marks are written to the current generation, and
 * read from it and the previous one. Older generations are deleted whole, so eviction needs no scan.
 */
export class Deduplicator {
  readonly #reader: Reader
  readonly #name: PartitionName
  readonly #head: Head
  readonly #current: Uint8Array
  readonly #marks = new Map<string, Marks>()
  /** The size of the loaded marks in the current generation, which `flush` overwrites. */
  #loadedBytes = 0

  constructor(reader: Reader, name: PartitionName, head: Head) {
    this.#reader = reader
    this.#name = name
    this.#head = head
    this.#current = generationKey(name, head.generation)
  }

  /** Remembers a message's number. Returns false if it was known. */
  admit(dedup: NonNullable<AppendCommand['dedup']>): boolean {
    const marks = this.#marks.get(dedup.publisher) ?? this.#load(dedup.publisher)
    if (isMarked(marks, dedup.number)) return false
    mark(marks, dedup)
    return true
  }

  flush(writes: Write[], nowMs: number): void {
    const head = this.#head
    let bytes = 0
    for (const [publisher, marks] of this.#marks) {
      const write = { type: 'put', key: withText(this.#current, publisher), value: encodeMarks(marks) } as const
      writes.push(write)
      bytes += write.key.length + write.value.length
    }
    if (head.marks !== undefined) head.marks.current = Math.max(0, head.marks.current + bytes - this.#loadedBytes)
    const isOld = nowMs - head.generationMs >= GENERATION_MS
    if (head.publishers >= (isOld ? PUBLISHERS.min : PUBLISHERS.max)) nextGeneration(this.#name, head, writes, nowMs)
  }

  #load(publisher: string): Marks {
    const { generation } = this.#head
    const key = withText(this.#current, publisher)
    let stored = this.#reader.get(key)
    if (stored !== undefined) this.#loadedBytes += key.length + stored.length
    else {
      this.#head.publishers++
      if (generation > 0) stored = this.#reader.get(withText(generationKey(this.#name, generation - 1), publisher))
    }
    const marks = stored === undefined ? { floor: 0, seen: [] } : decodeMarks(stored)
    this.#marks.set(publisher, marks)
    return marks
  }
}

/** Starts a new generation of marks, and deletes the one before the current. */
export function nextGeneration(name: PartitionName, head: Head, writes: Write[], nowMs: number): void {
  if (head.generation > 0) {
    const start = generationKey(name, head.generation - 1)
    writes.push({
      type: 'deleteRange',
      start,
      end: generationKey(name, head.generation),
      expiredBytes: head.marks?.previous ?? 0,
    })
  }
  if (head.marks !== undefined) head.marks = { current: 0, previous: head.marks.current }
  head.generation++
  head.generationMs = nowMs
  head.publishers = 0
}

/** Starts counting a partition's marks. Existing ones are estimated, because a command must not scan a million keys. */
export function countMarks(head: Head): void {
  const previous = head.generation > 0 ? PUBLISHERS.min : 0
  head.marks ??= { current: head.publishers * MARK_BYTES, previous: previous * MARK_BYTES }
}
