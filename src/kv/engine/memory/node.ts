import { searchPacked } from './packed.ts'

/**
 * The nodes of the in-memory storage engine's B+tree.
 *
 * A leaf packs its entries into one append-only byte array, and keeps their offsets and lengths in a table. This has
 * four advantages:
 * - An entry needs no object, so its overhead is about 50 bytes instead of 300.
 * - A search touches contiguous memory.
 * - Views that were returned to callers stay valid.
 * - A copy of the leaf can share the byte array.
 */
export type Node = Leaf | Inner

/** The maximum number of entries in a B+tree leaf, and of children in an inner node. */
export const LEAF_ENTRIES_MAX = 64
export const CHILDREN_MAX = 64
/**
 * A B+tree leaf is split when its live data exceeds this many bytes, so that compacting or copying a leaf stays fast.
 */
const LEAF_BYTES_MAX = 32 * 1024
/** Values longer than this many bytes are stored as separate arrays (blobs), instead of inside the B+tree leaf. */
const INLINE_BYTES_MAX = 1024
/**
 * A B+tree leaf describes each entry with four numbers: the key's offset and length, and the value's offset and length.
 * A large value is stored in a separate array, whose index then replaces the offset.
 */
const SLOT = 4

export class Leaf {
  readonly generation: number
  count = 0
  slots: Uint32Array
  bytes: Uint8Array
  used = 0
  /**
   * The size in bytes of the B+tree leaf's live keys and inline values. The rest of its used bytes are garbage from
   * overwrites and deletes.
   */
  live = 0
  /** The total size in bytes of the B+tree leaf's large values, which are stored in separate arrays. */
  blobBytes = 0
  blobs: (Uint8Array | undefined)[] | null = null

  constructor(generation: number, slots: Uint32Array, bytes: Uint8Array) {
    this.generation = generation
    this.slots = slots
    this.bytes = bytes
  }

  static empty(generation: number, bytesCapacity = 256): Leaf {
    return new Leaf(generation, new Uint32Array(LEAF_ENTRIES_MAX * SLOT), new Uint8Array(bytesCapacity))
  }

  /**
   * Returns a copy of this B+tree leaf that can be modified. Both leaves share one byte array. That is safe because the
   * copy only appends to it, and the original never reads the appended bytes.
   */
  clone(generation: number): Leaf {
    const copy = new Leaf(generation, this.slots.slice(), this.bytes)
    copy.count = this.count
    copy.used = this.used
    copy.live = this.live
    copy.blobBytes = this.blobBytes
    copy.blobs = this.blobs === null ? null : this.blobs.slice()
    return copy
  }

  /**
   * Searches the B+tree leaf for a key. If the key exists, returns the bitwise complement of its index (`~index`),
   * which is negative. Otherwise returns the index at which to insert it.
   */
  search(key: Uint8Array): number {
    return searchPacked(this, SLOT, key)
  }

  /** Returns the index of the first entry with a key >= `key`, or `count` if there is none. */
  lowerBound(key: Uint8Array): number {
    const found = searchPacked(this, SLOT, key)
    return found < 0 ? ~found : found
  }

  /** Compares the key of a B+tree leaf entry with `key`. */
  compareAt(index: number, key: Uint8Array): number {
    const bytes = this.bytes
    const offset = this.slots[index * SLOT]!
    const length = this.slots[index * SLOT + 1]!
    const shared = Math.min(length, key.length)
    for (let i = 0; i < shared; i++) {
      const difference = bytes[offset + i]! - key[i]!
      if (difference !== 0) return difference
    }
    return length - key.length
  }

  keyAt(index: number): Uint8Array {
    return this.bytes.subarray(this.slots[index * SLOT]!, this.slots[index * SLOT]! + this.slots[index * SLOT + 1]!)
  }

  valueAt(index: number): Uint8Array {
    const offset = this.slots[index * SLOT + 2]!
    const length = this.slots[index * SLOT + 3]!
    return length > INLINE_BYTES_MAX ? this.blobs![offset]! : this.bytes.subarray(offset, offset + length)
  }

  /** The total size of the B+tree leaf's keys and values, in bytes. */
  size(): number {
    return this.live + this.blobBytes
  }

  insert(index: number, key: Uint8Array, value: Uint8Array): void {
    this.#reserve(key.length + (value.length > INLINE_BYTES_MAX ? 0 : value.length))
    const at = index * SLOT
    if (index < this.count) this.slots.copyWithin(at + SLOT, at, this.count * SLOT)
    this.slots[at] = this.#append(key)
    this.slots[at + 1] = key.length
    this.count++
    this.#setValue(at, value)
  }

  replace(index: number, value: Uint8Array): void {
    this.#dropValue(index * SLOT)
    this.#reserve(value.length > INLINE_BYTES_MAX ? 0 : value.length)
    this.#setValue(index * SLOT, value)
  }

  /** Removes the B+tree leaf's entries with an index in [from, to). */
  remove(from: number, to: number): void {
    for (let i = from; i < to; i++) {
      this.#dropValue(i * SLOT)
      this.live -= this.slots[i * SLOT + 1]!
    }
    this.slots.copyWithin(from * SLOT, to * SLOT, this.count * SLOT)
    this.count -= to - from
  }

  get overfull(): boolean {
    return this.count === LEAF_ENTRIES_MAX || (this.live > LEAF_BYTES_MAX && this.count > 1)
  }

  /** Appends the entries of the B+tree leaf `other` with an index in [from, to) to this leaf. */
  take(other: Leaf, from: number, to: number): void {
    for (let i = from; i < to; i++) this.insert(this.count, other.keyAt(i), other.valueAt(i))
  }

  #setValue(at: number, value: Uint8Array): void {
    this.slots[at + 3] = value.length
    if (value.length > INLINE_BYTES_MAX) {
      this.blobs ??= []
      this.slots[at + 2] = this.blobs.push(unpinned(value)) - 1
      this.blobBytes += value.length
    } else this.slots[at + 2] = this.#append(value)
  }

  /**
   * Marks the value of a B+tree leaf entry as garbage, and sets its length to zero so that compacting the leaf does not
   * copy it.
   */
  #dropValue(at: number): void {
    const length = this.slots[at + 3]!
    if (length > INLINE_BYTES_MAX) {
      this.blobs![this.slots[at + 2]!] = undefined
      this.blobBytes -= length
    } else this.live -= length
    this.slots[at + 3] = 0
  }

  #append(data: Uint8Array): number {
    const offset = this.used
    copyRange(this.bytes, offset, data, 0, data.length)
    this.used = offset + data.length
    this.live += data.length
    return offset
  }

  /**
   * Makes space in a B+tree leaf by compacting its live bytes into a new array. The old array is left intact, because
   * callers may still hold views of it.
   */
  #reserve(length: number): void {
    if (this.used + length <= this.bytes.length) return
    const source = this.bytes
    const target = new Uint8Array(Math.max(256, Math.ceil((this.live + length) * 1.4)))
    let used = 0
    for (let at = 0; at < this.count * SLOT; at += SLOT) {
      const keyOffset = this.slots[at]!
      const keyLength = this.slots[at + 1]!
      copyRange(target, used, source, keyOffset, keyLength)
      this.slots[at] = used
      used += keyLength
      const valueOffset = this.slots[at + 2]!
      const valueLength = this.slots[at + 3]!
      if (valueLength > INLINE_BYTES_MAX) continue
      copyRange(target, used, source, valueOffset, valueLength)
      this.slots[at + 2] = used
      used += valueLength
    }
    if (this.blobs !== null) this.#compactBlobs()
    this.bytes = target
    this.used = used
  }

  #compactBlobs(): void {
    const blobs: Uint8Array[] = []
    for (let at = 0; at < this.count * SLOT; at += SLOT) {
      if (this.slots[at + 3]! <= INLINE_BYTES_MAX) continue
      this.slots[at + 2] = blobs.push(this.blobs![this.slots[at + 2]!]!) - 1
    }
    this.blobs = blobs.length === 0 ? null : blobs
  }
}

export class Inner {
  readonly generation: number
  readonly children: Node[]
  /**
   * The separator keys of an inner B+tree node, packed into one array that is never modified in place. Key i is the
   * lower bound of child i + 1.
   */
  bytes!: Uint8Array
  slots!: Uint32Array
  /**
   * The number of keys that separate the children of this inner B+tree node. It is one less than the number of
   * children.
   */
  count = 0

  constructor(generation: number, keys: readonly Uint8Array[], children: Node[]) {
    this.generation = generation
    this.children = children
    this.setKeys(keys)
  }

  clone(generation: number): Inner {
    const copy = new Inner(generation, [], this.children.slice())
    copy.bytes = this.bytes
    copy.slots = this.slots
    copy.count = this.count
    return copy
  }

  /** Returns the index of the child node whose key range contains `key`. */
  childOf(key: Uint8Array): number {
    const found = searchPacked(this, 2, key)
    return found < 0 ? ~found + 1 : found
  }

  /** Returns the separator keys of an inner B+tree node, as views of its byte array. */
  keys(): Uint8Array[] {
    const keys: Uint8Array[] = []
    for (let i = 0; i < this.count; i++) {
      keys.push(this.bytes.subarray(this.slots[i * 2]!, this.slots[i * 2]! + this.slots[i * 2 + 1]!))
    }
    return keys
  }

  /** Inserts or removes child nodes together with their separator keys. About one in 50 B+tree writes needs this. */
  splice(at: { key: number; child: number }, remove: number, key?: Uint8Array, child?: Node): void {
    const keys = this.keys()
    if (key === undefined || child === undefined) {
      keys.splice(at.key, remove)
      this.children.splice(at.child, remove)
    } else {
      keys.splice(at.key, remove, key)
      this.children.splice(at.child, remove, child)
    }
    this.setKeys(keys)
  }

  setKeys(keys: readonly Uint8Array[]): void {
    let length = 0
    for (const key of keys) length += key.length
    const bytes = new Uint8Array(length)
    const slots = new Uint32Array(keys.length * 2)
    let used = 0
    keys.forEach((key, i) => {
      slots[i * 2] = used
      slots[i * 2 + 1] = key.length
      bytes.set(key, used)
      used += key.length
    })
    this.bytes = bytes
    this.slots = slots
    this.count = keys.length
  }
}

function copyRange(target: Uint8Array, at: number, source: Uint8Array, from: number, length: number): void {
  // Short byte sequences are copied with a loop, because creating a view for `Uint8Array.set` costs as much as looping
  // over about 32 bytes.
  if (length > 32) target.set(length === source.length ? source : source.subarray(from, from + length), at)
  else for (let i = 0; i < length; i++) target[at + i] = source[from + i]!
}

/**
 * Returns a copy of `value` if it is a small view of a large buffer, so that the buffer can be garbage collected.
 * Otherwise returns `value` itself.
 */
function unpinned(value: Uint8Array): Uint8Array {
  return value.buffer.byteLength > value.length * 2 ? value.slice() : value
}
