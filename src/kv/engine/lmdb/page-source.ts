import { closeSync, openSync, readSync } from 'node:fs'
import { readFailed } from '../disk/errors.ts'
import { waitToReread } from '../disk/reread.ts'
import { HEADER_BYTES, hasHeader, META_PAGES, PAGE_KIND, Page, type PageSet, WORD_BYTES, wordAt } from './page.ts'

const RECYCLED_PAGES_MAX = 2_048

/** Reads LMDB's file with system calls. Through a memory map, a truncated file or a bad sector would kill the process. */
export class PageFile {
  readonly descriptor: number
  /** The large values whose checksums have matched, so that a lookup of a neighbouring key need not read them again. */
  readonly verified = new Set<string>()
  /** While this is set, it collects what is read. */
  journal: { at: number; bytes: Buffer }[] | null = null
  #recycled: Buffer[] | null = null
  #taken = 0

  constructor(path: string) {
    this.descriptor = openSync(path, 'r')
  }

  /** What is beyond the end of the file reads as zeros. */
  read(at: number, bytes: Buffer): Buffer {
    let filled = 0
    for (let count = 1, repetitions = 0; count > 0 && filled < bytes.length; ) {
      try {
        count = readSync(this.descriptor, bytes, filled, bytes.length - filled, at + filled)
        filled += count
      } catch (error) {
        if (!waitToReread(repetitions++)) throw readFailed(error)
      }
    }
    if (filled < bytes.length) bytes.fill(0, filled)
    this.journal?.push({ at, bytes })
    return bytes
  }

  readPage(number: number, pageBytes: number): Buffer {
    const pool = this.#taken < RECYCLED_PAGES_MAX ? this.#recycled : null
    const bytes = pool === null ? Buffer.allocUnsafe(pageBytes) : (pool[this.#taken++] ??= Buffer.alloc(pageBytes))
    return this.read(number * pageBytes, bytes)
  }

  /** Promises that no page that was read so far is still in use, so that later reads can take their buffers. */
  recycle(): void {
    this.#recycled ??= []
    this.#taken = 0
  }

  close(): void {
    closeSync(this.descriptor)
  }
}

/** What a parent says about a page. A leaf has the depth 1. */
export interface Slot {
  number: number
  depth: number
  /** Pages are copied on write, so no page is newer than its parent. */
  transaction: number
  low: Uint8Array
  high: Uint8Array | undefined
}

/** The pages that were free after a transaction. */
export interface FreePages {
  transaction: number
  pages: PageSet
}

/** Reads the pages of one committed state, and checks their headers. */
export class PageSource {
  readonly file: PageFile
  readonly pageBytes: number
  readonly lastPage: number
  readonly #free: FreePages | null

  /** @param free as of this state or an earlier one */
  constructor(file: PageFile, size: { pageBytes: number; lastPage: number }, free: FreePages | null = null) {
    this.file = file
    this.pageBytes = size.pageBytes
    this.lastPage = size.lastPage
    this.#free = free
  }

  exists(first: number, pages = 1): boolean {
    return first >= META_PAGES && pages > 0 && first + pages - 1 <= this.lastPage
  }

  /** Returns null if the page is not the one that its parent means. */
  page({ number, depth, transaction }: Slot): Page | null {
    if (!this.exists(number)) return null
    const page = new Page(this.file.readPage(number, this.pageBytes), depth === 1)
    if (!hasHeader(page.bytes, number, depth === 1 ? PAGE_KIND.leaf : PAGE_KIND.branch)) return null
    const written = page.transaction
    // A damaged pointer can lead to an earlier version of the same page, which passes every other check.
    const isStale = this.#free !== null && written <= this.#free.transaction && this.#free.pages.has(number)
    return written < 1 || written > transaction || isStale ? null : page
  }

  /** Returns the first bytes of a value that has pages of its own, or null if their header contradicts the node. */
  overflow(page: Page, node: number, length: number = page.valueBytes(node)): Buffer | null {
    const { first, transaction, pages } = page.overflowOf(node)
    if (!this.exists(first, pages) || HEADER_BYTES + page.valueBytes(node) > pages * this.pageBytes) return null
    const bytes = this.file.read(first * this.pageBytes, Buffer.allocUnsafe(HEADER_BYTES + length))
    const isMeant = wordAt(bytes, WORD_BYTES) === transaction && bytes.readUInt32LE(HEADER_BYTES - 4) === pages
    return isMeant && hasHeader(bytes, first, PAGE_KIND.overflow) ? bytes.subarray(HEADER_BYTES) : null
  }

  /** Returns a leaf node's value as LMDB stores it. */
  stored(page: Page, node: number): Buffer | null {
    if (page.hasOverflow(node)) return this.overflow(page, node)
    return page.bytes.subarray(page.valueAt(node), page.valueAt(node) + page.valueBytes(node))
  }
}

export function childSlot(parent: Slot, page: Page, nodes: readonly number[], index: number): Slot {
  return {
    number: page.childOf(nodes[index]!),
    depth: parent.depth - 1,
    transaction: page.transaction,
    low: index === 0 ? parent.low : page.keyOf(nodes[index]!),
    high: index === nodes.length - 1 ? parent.high : page.keyOf(nodes[index + 1]!),
  }
}
