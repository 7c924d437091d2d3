/**
 * Overwrites with zeros all bytes of LMDB's file that hold deleted data. A pass has two phases:
 *
 * 1. It clears the unused parts of the pages in use, where LMDB leaves the records that it deleted or moved.
 * 2. It clears the free pages, once no snapshot from before the end of phase 1 is left.
 *
 * It runs in short steps on the storage thread, between transactions, and each step starts from the latest state. It
 * writes only bytes that no snapshot reads, so a crash at any point is harmless. Phase 1 rewrites sectors that also hold
 * live data, and so assumes that a power failure leaves each sector either old or new.
 */
import { fdatasyncSync, writeSync } from 'node:fs'
import { FIRST_KEY } from '../bytes.ts'
import { PageSet } from './page.ts'
import type { PageFile } from './page-file.ts'
import { PageSource, type Slot } from './page-source.ts'
import { everyFreePage, freedByOf, readSound, rootSlot, type State, type TreeRecord } from './state.ts'
import { SoundPage, throwDamaged, walk } from './walk.ts'

/** The work of one step, in bytes. Each access counts as at least a minimum size, because a slow disk seeks for it. */
const STEP_BYTES = 8 * 1024 * 1024
const READ_BYTES_MIN = 16 * 1024
const WRITE_BYTES_MIN = 64 * 1024
const ZEROS = Buffer.alloc(1024 * 1024)

/** `blocked` means that the pass cannot continue until an old snapshot is gone. */
export type Progress = 'working' | 'blocked' | 'done'

export class ScrubPass {
  readonly #file: PageFile
  readonly #since: number
  /** The last transaction before the pass. The next pass can skip what was written up to it. */
  readonly transaction: number
  /** The state of the current step. */
  #state: State
  /** In phase 1, the position: the number of finished trees, and the key at which the next tree continues. */
  #finishedTrees = 0
  #from: Uint8Array = FIRST_KEY
  /** In phase 2, the state at the end of phase 1, and those of its pages that are cleared. */
  #free: { state: State; cleared: PageSet } | null = null
  /** The large lists of free pages that are cleared, by position and transaction. */
  readonly #finishedLists = new Set<string>()
  #bytesLeft = 0
  #hasWritten = false

  /** @param since the `transaction` of the last complete pass, or 0 */
  constructor(file: PageFile, state: State, since: number) {
    this.#file = file
    this.#state = state
    this.transaction = state.transaction
    this.#since = since <= this.transaction ? since : 0
  }

  /** @param oldestReader the oldest transaction whose snapshot is being read, or Infinity */
  step(state: State, oldestReader: number): Progress {
    const source = new PageSource(this.#file, state)
    this.#state = state
    this.#bytesLeft = STEP_BYTES
    this.#hasWritten = false
    let progress: Progress = 'working'
    if (this.#free === null) {
      if (this.#clearTrees(source)) this.#free = { state, cleared: PageSet.upTo(state.lastPage) }
    } else {
      // This is LMDB's own rule for reusing pages. It also preserves the state before the latest.
      const freedBefore = Math.min(oldestReader, state.transaction)
      if (freedBefore <= this.#free.state.transaction) return 'blocked'
      if (this.#clearFreePages(source, freedBefore)) progress = 'done'
    }
    if (this.#hasWritten || progress === 'done') fdatasyncSync(this.#file.descriptor)
    return progress
  }

  /** Returns true when all trees are finished. */
  #clearTrees(source: PageSource): boolean {
    const { trees, unknownTrees, internalTree, main, free } = this.#state
    for (const tree of [...trees, ...unknownTrees, internalTree].slice(this.#finishedTrees)) {
      if (!this.#clearTree(source, tree)) return false
      this.#finishedTrees++
    }
    // LMDB's own trees can hold deleted data too, because a transaction reuses the pages that it has emptied as they are.
    // They are small, so they are cleared in one step.
    this.#bytesLeft = Number.POSITIVE_INFINITY
    return this.#clearTree(source, main) && this.#clearTree(source, free)
  }

  /** Continues to clear the pages of a tree. Returns true at its end. */
  #clearTree(source: PageSource, tree: TreeRecord): boolean {
    for (const found of this.#walk(source, tree)) {
      const { low } = found.slot
      if (this.#bytesLeft <= 0 && Buffer.compare(low, this.#from) > 0) {
        this.#from = Buffer.from(low)
        return false
      }
      this.#bytesLeft -= READ_BYTES_MIN
      if (found instanceof SoundPage) this.#clearPage(source, found)
    }
    this.#from = FIRST_KEY
    return true
  }

  #clearPage(source: PageSource, { page, slot, nodes }: SoundPage): void {
    const { pageBytes } = source
    const gapAt = page.headerBytes + page.tableBytes
    this.#overwrite(page.bytes.subarray(gapAt, page.upper), slot.number * pageBytes + gapAt)
    // A value that replaces a longer one within a transaction reuses its pages.
    for (const node of nodes) {
      const overflow = page.isLeaf && page.hasOverflow(node) ? page.overflowOf(node) : null
      if (overflow === null || overflow.transaction <= this.#since) continue
      if (source.overflow(page, node, 0) === null) throwDamaged(slot)
      const { first, pages } = overflow
      this.#clear(first * pageBytes + page.headerBytes + page.valueBytes(node), (first + pages) * pageBytes)
    }
  }

  /**
   * Returns true when all free pages are cleared. LMDB moves pages between its lists, so each step checks all lists that
   * have changed.
   */
  #clearFreePages(source: PageSource, freedBefore: number): boolean {
    for (const found of this.#walk(source, this.#state.free)) {
      if (!(found instanceof SoundPage && found.page.isLeaf)) continue
      const { page, slot, nodes } = found
      for (const node of nodes) {
        if (freedByOf(page.keyOf(node), this.#file.wordBytes) >= freedBefore) return true
        const overflow = page.hasOverflow(node) ? page.overflowOf(node) : null
        const id = overflow === null ? null : `${overflow.first} ${overflow.transaction}`
        if (overflow !== null && (overflow.transaction <= this.#since || this.#finishedLists.has(id!))) continue
        if (!this.#clearList(source.stored(page, node) ?? throwDamaged(slot))) return false
        if (id !== null) this.#finishedLists.add(id)
      }
    }
    return true
  }

  /** Returns true if all pages of the list are cleared. */
  #clearList(list: Buffer): boolean {
    const { state, cleared } = this.#free!
    const { lastPage, pageBytes } = state
    const pages: number[] = []
    const collect = (page: number) => page > lastPage || cleared.has(page) || pages.push(page) < STEP_BYTES / pageBytes
    const isAll = everyFreePage(list, this.#file.wordBytes, this.#state, collect)
    pages.sort((a, b) => a - b)
    for (let start = 0, end = 1; start < pages.length; start = end++) {
      if (this.#bytesLeft <= 0) return false
      while (pages[end] === pages[end - 1]! + 1) end++
      this.#clear(pages[start]! * pageBytes, (pages[end - 1]! + 1) * pageBytes)
      for (const page of pages.slice(start, end)) cleared.add(page)
    }
    return isAll
  }

  /** Walks a tree from the current position. Of a page that the last pass has covered, it yields only the slot. */
  #walk(source: PageSource, tree: TreeRecord): Iterable<{ slot: Slot }> {
    const load = (slot: Slot) => {
      const sound = readSound(source, this.#state, tree, slot)
      return sound.page.transaction > this.#since ? sound : { slot }
    }
    return walk(rootSlot(this.#state, tree), load, this.#from)
  }

  /** Clears the bytes [from, to) of the file. */
  #clear(from: number, to: number): void {
    for (let at = from; at < to; at += ZEROS.length) {
      const content = this.#file.read(at, Buffer.allocUnsafe(Math.min(ZEROS.length, to - at)))
      this.#bytesLeft -= Math.max(READ_BYTES_MIN, content.length)
      this.#overwrite(content, at)
    }
  }

  /** Writes zeros over `content`, which is at position `at` of the file, unless it has only zeros already. */
  #overwrite(content: Buffer, at: number): void {
    const { length } = content
    if (content.equals(ZEROS.subarray(0, length))) return
    for (let done = 0; done < length;) done += writeSync(this.#file.descriptor, ZEROS, 0, length - done, at + done)
    this.#bytesLeft -= WRITE_BYTES_MIN
    this.#hasWritten = true
  }
}
