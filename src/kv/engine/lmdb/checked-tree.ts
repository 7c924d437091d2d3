/**
 * Reads one of LMDB's B+trees without LMDB, which trusts its pages. This is on the hot path of reads and writes
 * (benchmark: `bench/micro/rocksdb.ts`).
 *
 * An absence, or the end of a scan, is believed only between two adjacent records whose checksums match.
 */

import { compareBytes, keyAfter, overlaps } from '../bytes.ts'
import type { Row } from '../scan.ts'
import { type Leaf, type Loss, loadPage } from './leaf.ts'
import type { PageSource, Slot } from './page-source.ts'
import { leafOf, type Place } from './survey.ts'
import { SoundPage } from './walk.ts'

/** A tree forgets its pages after it has read this many bytes of them. */
const CACHED_BYTES_MAX = 4 * 1024 * 1024

/** A branch, with those of its children that are cached. */
class Branch {
  readonly own: SoundPage
  readonly children: (Branch | Leaf | undefined)[]

  constructor(own: SoundPage) {
    this.own = own
    this.children = new Array(own.nodes.length)
  }
}

export class CheckedTree {
  readonly #source: PageSource
  readonly #rootSlot: Slot
  readonly #survey: () => readonly Place[]
  readonly #cachedBytesMax: number
  #root: Branch | Leaf | null = null
  #cachedBytes = 0
  #last: Leaf | null = null
  /** Replaces the branches once one of them has proved unreliable. */
  #places: readonly Place[] | null = null

  /** @param survey is called if a page does not fit its parent */
  constructor(source: PageSource, root: Slot, survey: () => readonly Place[], cachedBytesMax = CACHED_BYTES_MAX) {
    this.#source = source
    this.#rootSlot = root
    this.#survey = survey
    this.#cachedBytesMax = cachedBytesMax
  }

  /** Stops using the branches. */
  distrust(): void {
    this.#places = this.#survey()
    this.#last = null
  }

  get(key: Uint8Array): Uint8Array | Loss | undefined {
    const leaf = this.leafAt(key)
    const index = leaf.search(key)
    if (leaf.hasKey(index, key)) {
      const value = leaf.read(leaf.items[index]!)
      if (value !== null) return value
    } else if (index > 0 && leaf.isIntact(leaf.items[index - 1]) && leaf.isIntact(leaf.items[index])) return undefined
    let loss: Loss | undefined
    for (const entry of this.scan(key, keyAfter(key))) {
      if ('value' in entry) return entry.value
      loss ??= entry
    }
    return loss
  }

  /** Yields the rows and losses of [start, end), in ascending or descending order. */
  *scan(start: Uint8Array, end: Uint8Array, step: 1 | -1 = 1): Generator<Row | Loss, void> {
    const bounds = { start, end }
    let from = step === 1 ? start : end
    // A damaged key may have moved out of the span.
    const outside = this.#lossesNextTo(from, step === 1 ? -1 : 1)
    for (const loss of outside) if (overlaps(loss, bounds)) yield loss
    let places = this.#places
    for (let leaf: Leaf | null = this.leafAt(from); leaf !== null; leaf = this.sibling(leaf, step)) {
      // The branches may have misled the scan since its last row.
      if (places !== this.#places) leaf = this.leafAt(from)
      places = this.#places
      let last: Uint8Array | null = null
      for (let index = leaf.search(from) - Number(step < 0); index >= 0 && index < leaf.items.length; index += step) {
        const item = leaf.items[index]!
        const key = leaf.keyOf(item)
        const isBeyond = step === 1 ? compareBytes(key, end) >= 0 : compareBytes(key, start) < 0
        if (isBeyond && leaf.isIntact(item)) return
        const value = isBeyond ? null : leaf.read(item)
        if (value !== null) {
          last = key
          yield { key, value }
          continue
        }
        const loss = leaf.lossAt(index)
        if (overlaps(loss, bounds)) yield loss
      }
      if (last !== null) from = step === 1 ? keyAfter(last) : last
    }
  }

  /** Returns the leaf whose slot contains `key`, or the keys just before it. */
  leafAt(key: Uint8Array, before = false): Leaf {
    const last = this.#last
    if (last !== null && !before && compareBytes(last.slot.low, key) <= 0) {
      if (last.slot.high === undefined || compareBytes(key, last.slot.high) < 0) return last
    }
    this.#last = (this.#places === null ? this.#descend(key, before) : null) ?? this.#surveyed(key, before)
    return this.#last
  }

  /** Returns the leaf next to a leaf or branch, or null at the edge of the tree. */
  sibling({ slot }: { slot: Slot }, step: 1 | -1): Leaf | null {
    if (step === 1) return slot.high === undefined ? null : this.leafAt(slot.high)
    return slot.low.length === 0 ? null : this.leafAt(slot.low, true)
  }

  /** Returns the branches between the root and a leaf that is cached. */
  branchesAbove(leaf: Leaf): { slot: Slot }[] {
    const path: SoundPage[] = []
    let at: Branch | Leaf | null | undefined = this.#root
    for (; at instanceof Branch; at = at.children[at.own.search(leaf.slot.low, false)]) path.push(at.own)
    return path.slice(1)
  }

  /** Returns the losses between `key` and the nearest intact record in one direction. */
  #lossesNextTo(key: Uint8Array, step: 1 | -1): Loss[] {
    const losses: Loss[] = []
    const places = this.#places
    for (let leaf: Leaf | null = this.leafAt(key); leaf !== null; leaf = this.sibling(leaf, step)) {
      if (places !== this.#places) return this.#lossesNextTo(key, step)
      for (let index = leaf.search(key) - Number(step < 0); index >= 0 && index < leaf.items.length; index += step) {
        if (leaf.isIntact(leaf.items[index])) return losses
        losses.unshift(leaf.lossAt(index))
      }
    }
    return losses
  }

  #descend(key: Uint8Array, before: boolean): Leaf | null {
    if (this.#root === null || this.#cachedBytes > this.#cachedBytesMax) {
      this.#cachedBytes = 0
      this.#root = this.#load(this.#rootSlot)
    }
    let at = this.#root
    while (at instanceof Branch) {
      const index = at.own.search(key, before)
      const child: Branch | Leaf | null = at.children[index] ?? this.#load(at.own.childSlot(index))
      at.children[index] = child ?? undefined
      at = child
    }
    return at
  }

  #load(slot: Slot): Branch | Leaf | null {
    const found = loadPage(this.#source, slot)
    this.#cachedBytes += this.#source.pageBytes
    return found instanceof SoundPage ? new Branch(found) : found
  }

  #surveyed(key: Uint8Array, before: boolean): Leaf {
    this.#places ??= this.#survey()
    let low = 1
    let high = this.#places.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (compareBytes(this.#places[middle]!.low, key) < (before ? 0 : 1)) low = middle + 1
      else high = middle
    }
    const place = this.#places[low - 1]!
    const leaf = leafOf(this.#source, place)
    return leaf.fits ? leaf : leafOf(this.#source, { ...place, isLost: true })
  }
}
