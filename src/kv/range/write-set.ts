import { equalKeys, hashOfKey } from '../engine/bytes.ts'
import type { Write } from '../engine/engine.ts'

// Hot path: every write for a connected persistent session passes through here (benchmark: `persistent-online`).

export type KeyWrite = Exclude<Write, { type: 'deleteRange' }>

export function valueAfter(write: KeyWrite): Uint8Array | undefined {
  return write.type === 'put' ? write.value : undefined
}

interface Slot {
  readonly hash: number
  write: KeyWrite
  /** True if the key did not exist before its first write in this set. */
  readonly isNew: boolean
  /** The next slot in the same bucket. */
  next: Slot | null
}

const FIRST_BUCKETS = 16

/**
 * Reduces a sequence of puts and deletes to their net effect. Only the last write of each key is kept, and none at all
 * for a key that was created and then deleted.
 *
 * It is its own hash table, because a Map with this many deletions keeps discarding its internal tables, and those keep
 * the deleted values alive until a full garbage collection.
 */
export class WriteSet {
  #buckets = new Array<Slot | null>(FIRST_BUCKETS).fill(null)
  #size = 0

  get size(): number {
    return this.#size
  }

  add(write: KeyWrite): void {
    const hash = hashOfKey(write.key)
    const buckets = this.#buckets
    const bucket = hash & (buckets.length - 1)
    let previous: Slot | null = null
    for (let slot = buckets[bucket]; slot; previous = slot, slot = slot.next) {
      if (slot.hash !== hash || !equalKeys(slot.write.key, write.key)) continue
      if (write.type === 'put' || !slot.isNew) {
        slot.write = write
        return
      }
      if (previous === null) buckets[bucket] = slot.next
      else previous.next = slot.next
      this.#size--
      return
    }
    buckets[bucket] = { hash, write, isNew: write.type === 'put' && write.shortLived === true, next: buckets[bucket]! }
    if (++this.#size > buckets.length) this.#grow()
  }

  /** Returns the last write of `key`, or undefined if the set leaves that key as it was. */
  get(key: Uint8Array): KeyWrite | undefined {
    const hash = hashOfKey(key)
    for (let slot = this.#buckets[hash & (this.#buckets.length - 1)]; slot; slot = slot.next) {
      if (slot.hash === hash && equalKeys(slot.write.key, key)) return slot.write
    }
    return undefined
  }

  /** Returns one write for each changed key, in no particular order. */
  writes(): KeyWrite[] {
    const writes: KeyWrite[] = []
    for (const first of this.#buckets) for (let slot = first; slot !== null; slot = slot.next) writes.push(slot.write)
    return writes
  }

  #grow(): void {
    const buckets = new Array<Slot | null>(this.#buckets.length * 4).fill(null)
    for (let slot of this.#buckets) {
      while (slot !== null) {
        const { next } = slot
        const bucket = slot.hash & (buckets.length - 1)
        slot.next = buckets[bucket]!
        buckets[bucket] = slot
        slot = next
      }
    }
    this.#buckets = buckets
  }
}
