import { assert } from '../../../base/assert.ts'
import { type Batch, FAMILIES, type Family, type Write } from '../engine.ts'
import { BATCH_HEADER_BYTES, DELETE, DELETE_RANGE, INTERNAL_FAMILY_INDEX, PUT, WRITE_HEADER_BYTES } from './layout.ts'
import { findShared, referenceTo, type Share, sharedKeyOf } from './value-dedup.ts'

// Hot path: this file copies every stored byte once, at about 0.2 us per write (bench/micro/rocksdb.ts).

export const FAMILY_INDEXES = Object.fromEntries(
  FAMILIES.map((family, familyIndex) => [family, familyIndex]),
) as Record<Family, number>
const TYPES: Record<Write['type'], number> = { put: PUT, delete: DELETE, deleteRange: DELETE_RANGE }
const START_BYTES = 64 * 1024
/**
 * A serialization buffer that has grown beyond this size is freed instead of reused for the next group of write
 * batches.
 */
const KEPT_BYTES_MAX = 4 * 1024 * 1024
const KEPT_MAX = 2
/** Keys and values up to this many bytes are copied with a loop, which is faster for them than `Uint8Array.set`. */
const LOOP_BYTES_MAX = 24

/** A value for one of the engine's internal keys. */
export interface InternalPut {
  key: Uint8Array
  value: Uint8Array
}

/**
 * A group of write batches, serialized into one buffer for the storage worker thread. See `layout.ts` for the format.
 */
export class WriteGroup {
  bytes: Uint8Array
  used = 0
  readonly batches: Batch[] = []
  /**
   * The bytes of keys and values that this group of write batches writes to each column family. The array has the same
   * order as FAMILIES.
   */
  readonly familyBytes = FAMILIES.map(() => 0)
  sync = false
  /**
   * The highest id that these writes assign to a deduplicated value, or 0 if they assign none. Such a value is stored
   * once, and many keys refer to it by id.
   */
  sharedId = 0
  readonly waiters: { resolve: () => void; reject: (error: Error) => void }[] = []
  #view: DataView

  constructor(buffer: ArrayBuffer) {
    this.bytes = new Uint8Array(buffer)
    this.#view = new DataView(buffer)
  }

  /**
   * Serializes a write batch into the buffer. If `share` is given, a value that many keys have in common is stored only
   * once: see `value-dedup.ts`. `internal` becomes part of the batch.
   */
  add(batch: Batch, share: Share | null = null, internal?: readonly InternalPut[]): void {
    const start = this.used
    this.#reserve(BATCH_HEADER_BYTES)
    this.used += BATCH_HEADER_BYTES
    let ranges = 0
    const shared = share === null ? null : findShared(batch.writes)
    const references = shared === null ? null : new Map<Uint8Array, Uint8Array>()
    for (const { family, write } of batch.writes) {
      const familyIndex = FAMILY_INDEXES[family]
      const { type, key, value } = partsOf(write)
      if (type === DELETE_RANGE) ranges++
      if (references !== null && type === PUT && shared!.has(value)) {
        let reference = references.get(value)
        if (reference === undefined) {
          this.sharedId = share!(familyIndex, value.length)
          reference = referenceTo(this.sharedId, value.length, familyIndex)
          references.set(value, reference)
          this.#append(PUT, INTERNAL_FAMILY_INDEX, sharedKeyOf(reference), value)
        }
        this.#append(PUT, familyIndex, key, reference)
      } else this.#append(type, familyIndex, key, value)
    }
    if (internal) for (const { key, value } of internal) this.#append(PUT, INTERNAL_FAMILY_INDEX, key, value)
    this.#view.setUint32(start, this.used - start, true)
    this.#view.setUint32(start + 4, ranges, true)
    this.batches.push(batch)
    if (batch.sync) this.sync = true
  }

  /** Adds a batch that deletes some of the engine's internal keys. */
  addInternalDeletes(keys: readonly Uint8Array[]): void {
    const start = this.used
    this.#reserve(BATCH_HEADER_BYTES)
    this.used += BATCH_HEADER_BYTES
    for (const key of keys) this.#append(DELETE, INTERNAL_FAMILY_INDEX, key, NOTHING)
    this.#view.setUint32(start, this.used - start, true)
    this.#view.setUint32(start + 4, 0, true)
    this.batches.push({ writes: [], sync: false })
  }

  #append(type: number, familyIndex: number, key: Uint8Array, value: Uint8Array): void {
    const bytes = WRITE_HEADER_BYTES + key.length + value.length
    this.#reserve(bytes)
    const at = this.used
    if (familyIndex !== INTERNAL_FAMILY_INDEX) this.familyBytes[familyIndex]! += key.length + value.length
    this.#view.setUint8(at, type)
    this.#view.setUint8(at + 1, familyIndex)
    this.#view.setUint32(at + 2, key.length, true)
    this.#view.setUint32(at + 6, value.length, true)
    copy(key, this.bytes, at + WRITE_HEADER_BYTES)
    copy(value, this.bytes, at + WRITE_HEADER_BYTES + key.length)
    this.used = at + bytes
  }

  #reserve(more: number): void {
    const needed = this.used + more
    if (needed <= this.bytes.length) return
    assert(needed < 2 ** 31, 'A batch must be smaller than 2 GiB')
    const bytes = new Uint8Array(Math.max(needed, this.bytes.length * 2))
    bytes.set(this.bytes.subarray(0, this.used))
    this.bytes = bytes
    this.#view = new DataView(bytes.buffer)
  }
}

/** A pool that reuses the serialization buffers of write batches after they have been written. */
export class WriteGroupPool {
  #buffers: ArrayBuffer[] = []

  take(): WriteGroup {
    return new WriteGroup(this.#buffers.pop() ?? new ArrayBuffer(START_BYTES))
  }

  release({ bytes }: WriteGroup): void {
    const buffer = bytes.buffer as ArrayBuffer
    if (buffer.byteLength <= KEPT_BYTES_MAX && this.#buffers.length < KEPT_MAX) this.#buffers.push(buffer)
  }
}

const NOTHING = new Uint8Array(0)

function partsOf(write: Write): { type: number; key: Uint8Array; value: Uint8Array } {
  const type = TYPES[write.type]
  if (write.type === 'put') return { type, key: write.key, value: write.value }
  if (write.type === 'delete') return { type, key: write.key, value: NOTHING }
  return { type, key: write.start, value: write.end }
}

function copy(from: Uint8Array, to: Uint8Array, at: number): void {
  if (from.length > LOOP_BYTES_MAX) {
    to.set(from, at)
    return
  }
  for (let i = 0; i < from.length; i++) to[at + i] = from[i]!
}
