/**
 * The entries of a group's queue that are assigned to one member. Its table has two kinds of row:
 *
 *     sequence                 -> (empty), or the packet id (varint) of a QoS 2 delivery that has begun,
 *                                 in an ordered group followed by its key's hash (u32) once the entry is released,
 *                                 or 0x00 and the id of a round (u32): see `group-decline.ts`
 *     2^52 + sequence div 64   -> 0x00, then for each entry: sequence mod 64 (u8), the entry's size (varint)
 *
 * The second kind is a *block* (since 0.4.0). With it, a batch of entries takes few writes, and
 * deleting an entry takes no read. Hot path (benchmark: `consumers drain-group`).
 */
import { BinaryWriter } from '../../../base/bytes/binary.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import { SHORT_LIVED_BYTES_MAX } from '../../queue/store/queue-entry-codec.ts'
import { after, sequenceKey, sequenceOf } from '../../store/schema.ts'
import type { SequenceTable } from '../../store/sequence-table.ts'
import { createRecordReader } from '../../store/wire.ts'

const FIRST_BLOCK = 2 ** 52
const BLOCK_ENTRIES = 64
const NOTHING: Uint8Array = Buffer.alloc(0)

export interface Assigned {
  sequence: number
  /** The packet id under which the entry is being delivered with QoS 2, or 0 if that delivery has not begun. */
  packetId: number
}

interface Block {
  /** The size of each assigned entry, and 0 for the others. */
  sizes: number[]
  isStored: boolean
  isChanged: boolean
}

export class Assignments {
  readonly #table: SequenceTable
  readonly #blocks = new Map<number, Block>()

  constructor(table: SequenceTable) {
    this.#table = table
  }

  add(sequence: number, entryBytes: number, inBlock: boolean): void {
    if (inBlock) this.#setSize(sequence, entryBytes)
    else if (entryBytes <= SHORT_LIVED_BYTES_MAX) this.#table.putShortLived(sequence, NOTHING)
    else this.#table.put(sequence, NOTHING)
  }

  addDeclined(sequence: number, round: Uint8Array): void {
    this.#table.put(sequence, round)
  }

  isInRound(sequence: number, round: Uint8Array): boolean {
    return Buffer.compare(this.#table.get(sequence) ?? NOTHING, round) === 0
  }

  bind(sequence: number, packetId: number, keyHash?: number): void {
    this.takeFromBlock(sequence)
    const writer = new BinaryWriter(16)
    writer.varint(packetId)
    if (keyHash !== undefined) writer.u32(keyHash)
    this.#table.put(sequence, writer.finish())
  }

  /** Returns the hash that {@link bind} has stored, if any. */
  keyHash(sequence: number): number | undefined {
    const reader = createRecordReader(this.#table.get(sequence) ?? NOTHING)
    return !reader.done && reader.varint() > 0 && !reader.done ? reader.u32() : undefined
  }

  /** Returns {@link Assigned.packetId}, or undefined if the entry is not assigned to this member. */
  packetId(sequence: number): number | undefined {
    if (this.#block(sequence).sizes[sequence % BLOCK_ENTRIES] !== 0) return 0
    const row = this.#table.get(sequence)
    return row === undefined ? undefined : packetIdIn(row)
  }

  /** Removes an entry from its block and returns its size, or 0 if it is in no block. */
  takeFromBlock(sequence: number): number {
    return this.#setSize(sequence, 0)
  }

  delete(sequence: number): void {
    if (this.takeFromBlock(sequence) === 0) this.#table.delete(sequence)
  }

  /** Prefetches the rows of entries that are in no block. */
  load(sequences: readonly number[]): void {
    this.#table.load(sequences)
  }

  all(): Assigned[] {
    this.flush()
    const assigned = this.#table.all().flatMap(({ sequence, value }) => assignedIn(sequence, value))
    return assigned.sort((a, b) => a.sequence - b.sequence)
  }

  /** Writes the changed blocks. */
  flush(): void {
    for (const [index, block] of this.#blocks) {
      if (!block.isChanged) continue
      const largest = Math.max(...block.sizes)
      const row = FIRST_BLOCK + index
      if (largest === 0) this.#table.delete(row)
      else if (block.isStored || largest > SHORT_LIVED_BYTES_MAX) this.#table.put(row, encodeBlock(block.sizes))
      else this.#table.putShortLived(row, encodeBlock(block.sizes))
      block.isStored = largest > 0
      block.isChanged = false
    }
  }

  /** Returns the previous size. */
  #setSize(sequence: number, size: number): number {
    const block = this.#block(sequence)
    const before = block.sizes[sequence % BLOCK_ENTRIES]!
    block.sizes[sequence % BLOCK_ENTRIES] = size
    if (size !== before) block.isChanged = true
    return before
  }

  #block(sequence: number): Block {
    const index = Math.floor(sequence / BLOCK_ENTRIES)
    return this.#blocks.get(index) ?? this.#loadBlock(index)
  }

  #loadBlock(index: number): Block {
    const value = this.#table.get(FIRST_BLOCK + index)
    const block = { sizes: decodeBlock(value ?? NOTHING), isStored: value !== undefined, isChanged: false }
    this.#blocks.set(index, block)
    return block
  }
}

/** Returns the entries that one row of either kind assigns, in order. */
export function assignedIn(row: number, value: Uint8Array): Assigned[] {
  if (row < FIRST_BLOCK) return [{ sequence: row, packetId: packetIdIn(value) }]
  const first = (row - FIRST_BLOCK) * BLOCK_ENTRIES
  return decodeBlock(value).flatMap((size, i) => (size === 0 ? [] : { sequence: first + i, packetId: 0 }))
}

/** Returns the highest sequence number that the rows under `prefix` assign, or 0. */
export function lastAssigned(reader: Reader, prefix: Buffer): number {
  const lastBetween = (start: Uint8Array, end: Uint8Array): number => {
    const cursor = reader.cursor({ start, end })
    try {
      return cursor.seekBefore() ? assignedIn(sequenceOf(cursor.key), cursor.value).at(-1)!.sequence : 0
    } finally {
      cursor.close()
    }
  }
  const blocks = sequenceKey(prefix, FIRST_BLOCK)
  return Math.max(lastBetween(prefix, blocks), lastBetween(blocks, after(prefix)))
}

function packetIdIn(value: Uint8Array): number {
  return value.length === 0 ? 0 : createRecordReader(value).varint()
}

function encodeBlock(sizes: readonly number[]): Uint8Array {
  const writer = new BinaryWriter(256)
  writer.u8(0)
  for (let i = 0; i < BLOCK_ENTRIES; i++) {
    if (sizes[i] === 0) continue
    writer.u8(i)
    writer.varint(sizes[i]!)
  }
  return writer.finish()
}

function decodeBlock(value: Uint8Array): number[] {
  const sizes = new Array<number>(BLOCK_ENTRIES).fill(0)
  for (const reader = createRecordReader(value.subarray(1)); !reader.done;) sizes[reader.u8()] = reader.varint()
  return sizes
}
