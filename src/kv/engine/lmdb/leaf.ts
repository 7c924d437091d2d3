import { compareBytes, keyAfter, within } from '../bytes.ts'
import { checksum, originalKey } from './checksum.ts'
import { CRC_BYTES } from './layout.ts'
import { NODE_FLAG, NODE_HEADER_BYTES, type Page } from './page.ts'
import type { PageSource, Slot } from './page-source.ts'
import { SoundPage } from './walk.ts'

/** A span of LMDB keys whose records cannot be read. */
export interface Loss {
  start: Uint8Array
  end: Uint8Array | undefined
  /** True if `start` is the only key. */
  isExact: boolean
  reason: string
}

/** A node of the leaf's page, or a loss. */
export type Item = number | Loss

const VERIFIED_FROM_BYTES = 64 * 1024
const VERIFIED_MAX = 4_096

/** The records and losses of a leaf, in key order. A record's checksum is verified when the record is first needed. */
export class Leaf {
  readonly #source: PageSource
  readonly page: Page
  readonly slot: Slot
  readonly items: readonly Item[]
  /** True if the page's structure and key order are intact, so that LMDB can change it. */
  readonly isSound: boolean
  /** What the open write transaction has removed from this leaf. */
  removedItems = 0
  removedBytes = 0
  /** The position whose neighbours that transaction checked last. Appends repeat it. */
  checkedGap = -1
  #lastFound = -1
  #lastIntact = 0
  #earlierIntact = 0

  /** @param isLost true if the page's bytes are not to be believed */
  constructor(source: PageSource, page: Page, slot: Slot, isLost = false) {
    this.#source = source
    this.page = page
    this.slot = slot
    const sound = isLost ? null : SoundPage.of(page, slot, NODE_FLAG.overflow)
    this.isSound = sound !== null
    this.items = isLost ? [this.#gap(undefined, undefined)] : (sound?.nodes ?? this.#inspect())
  }

  /** Whether the page has records, and all of them belong in its slot. */
  get fits(): boolean {
    if (this.isSound) return true
    const known = this.items.filter((item) => typeof item === 'number' || item.isExact)
    return known.length > 0 && known.every((item) => this.#covers(this.keyOf(item)))
  }

  keyOf(item: Item): Uint8Array {
    return typeof item === 'number' ? this.page.keyOf(item) : item.start
  }

  /** Returns the index of the first item at or after `key`. */
  search(key: Uint8Array): number {
    let low = 0
    let high = this.items.length
    // Appends and the deletions of a queue are at the last position, or just after it.
    for (let guesses = this.#lastFound < 0 ? 0 : 2; low < high; guesses--) {
      const middle = guesses > 0 ? Math.max(low, Math.min(high - 1, this.#lastFound)) : (low + high) >>> 1
      const item = this.items[middle]!
      if ((typeof item === 'number' ? this.page.compare(item, key) : compareBytes(item.start, key)) < 0)
        low = middle + 1
      else high = middle
    }
    this.#lastFound = low
    return low
  }

  hasKey(index: number, key: Uint8Array): boolean {
    const item = this.items[index]
    return typeof item === 'number' && this.page.compare(item, key) === 0
  }

  isIntact(item: Item | undefined): boolean {
    if (typeof item !== 'number') return false
    if (item === this.#lastIntact || item === this.#earlierIntact) return true
    const { page } = this
    if (page.endOf(item) === 0 || page.valueBytes(item) < CRC_BYTES) return false
    const at = page.valueAt(item)
    if (page.hasOverflow(item) ? !this.#isOverflowIntact(item) : this.#mismatch(item, page.bytes, at) !== 0)
      return false
    this.#earlierIntact = this.#lastIntact
    this.#lastIntact = item
    return true
  }

  /** Returns a copy of the item's value, or null if it is damaged. */
  read(item: Item): Buffer | null {
    if (typeof item !== 'number') return null
    const { page } = this
    if (page.hasOverflow(item)) {
      const stored = this.#source.overflow(page, item)
      const isIntact = stored !== null && stored.length >= CRC_BYTES && this.#mismatch(item, stored, 0) === 0
      return isIntact ? stored.subarray(CRC_BYTES) : null
    }
    if (!this.isIntact(item)) return null
    const value = Buffer.allocUnsafe(page.valueBytes(item) - CRC_BYTES)
    page.bytes.copy(value, 0, page.valueAt(item) + CRC_BYTES)
    return value
  }

  /** Whether LMDB can free the pages of a node's value. */
  canRemove(node: number): boolean {
    return !this.page.hasOverflow(node) || this.#source.overflow(this.page, node, 0) !== null
  }

  /** Returns the keys that a damaged item may have held. */
  lossAt(index: number, items: readonly Item[] = this.items): Loss {
    const item = items[index]!
    if (typeof item !== 'number') return item
    const key = this.#originalKey(item)
    if (key !== null) return { start: key, end: keyAfter(key), isExact: true, reason: 'checksum mismatch' }
    const isIntact = (each: Item) => this.isIntact(each)
    return this.#gap(items.slice(0, index).findLast(isIntact), items.slice(index + 1).find(isIntact))
  }

  #originalKey(node: number): Uint8Array | null {
    const { page } = this
    if (page.endOf(node) === 0) return null
    const stored = this.#source.stored(page, node)
    const key = page.keyOf(node)
    if (stored !== null && key.length > 0 && stored.length >= CRC_BYTES) {
      const original = originalKey(key, stored.length - CRC_BYTES, this.#mismatch(node, stored, 0))
      if (original !== null) return original
    }
    // If the leaf is sound, wider damage lies in the value's own pages. A wrong key length would misplace their address.
    if (!this.isSound || !page.hasOverflow(node)) return null
    const { first, transaction, pages } = page.overflowOf(node)
    const isPlausible = this.#source.exists(first, pages) && transaction <= page.transaction
    return isPlausible ? Buffer.from(key) : null
  }

  #gap(before: Item | undefined, after: Item | undefined): Loss {
    const start = before === undefined ? this.slot.low : keyAfter(this.keyOf(before))
    const end = after === undefined ? this.slot.high : this.keyOf(after)
    return { start, end, isExact: false, reason: `page ${this.slot.number} of data.mdb is corrupt` }
  }

  #covers(key: Uint8Array): boolean {
    return within(key, { start: this.slot.low, end: this.slot.high })
  }

  /** Returns the stored checksum, which is at `bytes[at]`, XOR the computed one. */
  #mismatch(node: number, bytes: Buffer, at: number): number {
    const { page } = this
    // Zeros would pass as an empty key with an empty value.
    if (page.valueAt(node) === node + NODE_HEADER_BYTES) return -1
    const ofKey = checksum(page.bytes, node + NODE_HEADER_BYTES, page.valueAt(node))
    return bytes.readInt32LE(at) ^ checksum(bytes, at + CRC_BYTES, at + page.valueBytes(node), ofKey)
  }

  #isOverflowIntact(node: number): boolean {
    const { page } = this
    if (page.valueBytes(node) < VERIFIED_FROM_BYTES) return this.read(node) !== null
    const { verified } = this.#source.file
    const id = page.bytes.toString('latin1', node, page.endOf(node))
    if (verified.has(id)) return true
    if (this.read(node) === null) return false
    if (verified.size >= VERIFIED_MAX) verified.clear()
    verified.add(id)
    return true
  }

  /** Finds the intact records of an unsound page, and the losses between them. */
  #inspect(): Item[] {
    const { page } = this
    const byKey = (a: Item, b: Item) => compareBytes(this.keyOf(a), this.keyOf(b))
    const listed = page.listedNodes()
    const all = this.#allNodes(listed)
    if (all !== null) return all.sort(byKey)
    // Deleted records linger before `upper`.
    const intact = [...new Set(listed)].filter((node) => node >= page.upper && this.isIntact(node)).sort(byKey)
    const isTableIntact = Math.min(...listed) === page.upper && new Set(listed).size === listed.length
    const losses =
      isTableIntact && intact.length < listed.length
        ? listed.flatMap((node, index) => (intact.includes(node) ? [] : [this.lossAt(index, listed)]))
        : [...intact, undefined].map((node, index) => this.#gap(intact[index - 1], node))
    return [...intact, ...losses].sort(byKey)
  }

  /**
   * A page describes its nodes twice: by the table of offsets, and by their sequence from `upper` on. Returns them if
   * only one of these descriptions is damaged.
   */
  #allNodes(listed: number[]): number[] | null {
    const { page } = this
    const chained: number[] = []
    let at = page.upper
    for (; this.isIntact(at); at = page.endOf(at)) chained.push(at)
    const first = Math.min(...listed)
    const isChainRight = at === page.bytes.length && differsByOneBitAtMost(page.tableBytes, 2 * chained.length)
    const isTableRight =
      page.tiles(listed, first) &&
      listed.every((node) => this.isIntact(node)) &&
      differsByOneBitAtMost(page.upper - page.headerBytes, first - page.headerBytes)
    if (isChainRight && isTableRight) return chained.length === listed.length ? listed : null
    if (isTableRight) return listed
    return isChainRight ? chained : null
  }
}

/** Reads a branch or leaf of a column family. Returns null if it is not the page that its parent means. */
export function loadPage(source: PageSource, slot: Slot): SoundPage | Leaf | null {
  const page = source.page(slot)
  if (!page?.isLeaf) return SoundPage.of(page, slot)
  const leaf = new Leaf(source, page, slot)
  return leaf.fits ? leaf : null
}

function differsByOneBitAtMost(a: number, b: number): boolean {
  return ((a ^ b) & ((a ^ b) - 1)) === 0
}
