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
import type { DataFile, Extent, Meta, TreePage } from './data-file.ts'

/** The work of one step, in bytes. Each access counts as at least a minimum size, because a slow disk seeks for it. */
const STEP_BYTES = 8 * 1024 * 1024
const READ_BYTES_MIN = 16 * 1024
const WRITE_BYTES_MIN = 64 * 1024
const ZEROS = Buffer.alloc(1024 * 1024)
const FIRST_KEY = Buffer.alloc(0)

/** `blocked` means that the pass cannot continue until an old snapshot is gone. */
export type Progress = 'working' | 'blocked' | 'done'

export class ScrubPass {
  readonly #file: DataFile
  readonly #since: number
  /** The last transaction before the pass. The next pass can skip what was written up to it. */
  readonly transaction: number
  /** In phase 1, the position: the names of the finished trees, and the key at which the next tree continues. */
  readonly #finishedTrees = new Set<string>()
  #current: { name: string; from: Buffer } | null = null
  /** In phase 2, the state at the end of phase 1, and one bit per page of that state that is set once it is cleared. */
  #free: { meta: Meta; cleared: Uint8Array } | null = null
  /** The large lists of free pages that are cleared, by position and transaction. */
  readonly #finishedLists = new Set<string>()
  #bytesLeft = 0
  #hasWritten = false

  /** @param since the `transaction` of the last complete pass, or 0 */
  constructor(file: DataFile, since: number) {
    this.#file = file
    this.transaction = file.meta().transaction
    this.#since = since <= this.transaction ? since : 0
  }

  /** @param oldestReader the oldest transaction whose snapshot is being read, or Infinity */
  step(oldestReader: number): Progress {
    const meta = this.#file.meta()
    this.#bytesLeft = STEP_BYTES
    this.#hasWritten = false
    let progress: Progress = 'working'
    if (this.#free === null) {
      if (this.#clearTrees(meta)) this.#free = { meta, cleared: new Uint8Array(Math.floor(meta.lastPage / 8) + 1) }
    } else {
      // This is LMDB's own rule for reusing pages. It also preserves the state before the latest.
      const freedBefore = Math.min(oldestReader, meta.transaction)
      if (freedBefore <= this.#free.meta.transaction) return 'blocked'
      if (this.#clearFreePages(meta, freedBefore)) progress = 'done'
    }
    if (this.#hasWritten || progress === 'done') this.#file.sync()
    return progress
  }

  /** Returns true when all trees are finished. */
  #clearTrees({ mainRoot, freeRoot }: Meta): boolean {
    const file = this.#file
    for (const leaf of this.#leaves(mainRoot)) {
      for (const node of leaf.nodes) {
        const name = file.keyOf(leaf, node).toString('latin1')
        if (this.#finishedTrees.has(name)) continue
        const root = file.rootOf(file.valueOf(leaf, node))
        const start = this.#current?.name === name ? this.#current.from : FIRST_KEY
        const from = root === null ? null : this.#clearTree(root, start)
        this.#current = from === null ? null : { name, from }
        if (from !== null) return false
        this.#finishedTrees.add(name)
      }
    }
    // LMDB's own trees can hold deleted data too, because a transaction reuses the pages that it has emptied as they are.
    // They are small, so they are cleared in one step.
    this.#bytesLeft = Number.POSITIVE_INFINITY
    for (const root of [mainRoot, freeRoot]) if (root !== null) this.#clearTree(root, FIRST_KEY)
    return true
  }

  /** Clears the pages for the keys from `from` on. Returns the key at which to continue, or null at the end. */
  #clearTree(number: number, from: Buffer): Buffer | null {
    const file = this.#file
    const page = file.treePage(number, this.#since)
    this.#bytesLeft -= READ_BYTES_MIN
    if (page === null) return null
    this.#overwrite(page.gap, page.gapAt)
    if (page.isLeaf) {
      // A value that replaces a longer one within a transaction reuses its pages.
      for (const node of page.nodes) {
        const overflow = file.overflowOf(page, node)
        if (overflow === null || overflow.transaction <= this.#since) continue
        file.confirm(overflow)
        this.#clear(overflow.tail)
      }
      return null
    }
    const first = page.nodes.findLastIndex((node, index) => index === 0 || file.keyOf(page, node).compare(from) <= 0)
    for (let index = first; index < page.nodes.length; index++) {
      const node = page.nodes[index]!
      if (index > first && this.#bytesLeft <= 0) return file.keyOf(page, node)
      const next = this.#clearTree(file.childOf(page, node), from)
      if (next !== null) return next
    }
    return null
  }

  /**
   * Returns true when all free pages are cleared. LMDB moves pages between its lists, so each step checks all lists that
   * have changed.
   */
  #clearFreePages({ freeRoot }: Meta, freedBefore: number): boolean {
    const file = this.#file
    for (const leaf of this.#leaves(freeRoot)) {
      for (const node of leaf.nodes) {
        if (file.freedBy(leaf, node) >= freedBefore) return true
        const overflow = file.overflowOf(leaf, node)
        const id = overflow === null ? null : `${overflow.value.at} ${overflow.transaction}`
        if (overflow !== null && (overflow.transaction <= this.#since || this.#finishedLists.has(id!))) continue
        if (!this.#clearList(overflow === null ? file.valueOf(leaf, node) : file.read(overflow.value))) return false
        if (id !== null) this.#finishedLists.add(id)
      }
    }
    return true
  }

  /** Returns true if all pages of the list are cleared. */
  #clearList(list: Buffer): boolean {
    const { meta, cleared } = this.#free!
    const file = this.#file
    const pagesMax = STEP_BYTES / file.pageBytes
    const pages: number[] = []
    for (const page of file.freePages(list)) {
      const isDue = page <= meta.lastPage && (cleared[page >>> 3]! & (1 << (page & 7))) === 0
      if (isDue && pages.push(page) === pagesMax) break
    }
    pages.sort((a, b) => a - b)
    for (let start = 0, end = 1; start < pages.length; start = end++) {
      if (this.#bytesLeft <= 0) return false
      while (pages[end] === pages[end - 1]! + 1) end++
      this.#clear(file.extentOf(pages[start]!, end - start))
      for (const page of pages.slice(start, end)) cleared[page >>> 3]! |= 1 << (page & 7)
    }
    return pages.length < pagesMax
  }

  /** Lists the leaves of a tree that were written since the last pass. */
  *#leaves(number: number | null): Generator<TreePage> {
    const page = number === null ? null : this.#file.treePage(number, this.#since)
    if (page === null) return
    if (page.isLeaf) yield page
    else for (const node of page.nodes) yield* this.#leaves(this.#file.childOf(page, node))
  }

  #clear({ at, bytes }: Extent): void {
    for (let done = 0; done < bytes; done += ZEROS.length) {
      const part = { at: at + done, bytes: Math.min(ZEROS.length, bytes - done) }
      this.#bytesLeft -= Math.max(READ_BYTES_MIN, part.bytes)
      this.#overwrite(this.#file.read(part), part.at)
    }
  }

  /** Writes zeros over `content`, which is at position `at` of the file, unless it has only zeros already. */
  #overwrite(content: Buffer, at: number): void {
    const zeros = ZEROS.subarray(0, content.length)
    if (content.equals(zeros)) return
    this.#file.write(zeros, at)
    this.#bytesLeft -= WRITE_BYTES_MIN
    this.#hasWritten = true
  }
}
