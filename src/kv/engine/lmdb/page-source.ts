import { headerBytesOf, META_PAGES, PAGE_KIND, Page, type PageSet } from './page.ts'

/** The bytes of an LMDB file. What is beyond its end reads as zeros. */
export interface PageReader {
  readonly wordBytes: number
  /** The large values whose checksums have matched, so that a lookup of a neighbouring key need not read them again. */
  readonly verified: Set<string>
  /** Fills `bytes` from position `at`, and returns them. */
  read(at: number, bytes: Buffer): Buffer
  readPage(number: number, pageBytes: number): Buffer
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
  readonly file: PageReader
  readonly pageBytes: number
  readonly lastPage: number
  readonly #free: FreePages | null

  /** @param free as of this state or an earlier one */
  constructor(file: PageReader, size: { pageBytes: number; lastPage: number }, free: FreePages | null = null) {
    this.file = file
    this.pageBytes = size.pageBytes
    this.lastPage = size.lastPage
    this.#free = free
  }

  exists(first: number, pages = 1): boolean {
    return first >= META_PAGES && pages > 0 && first + pages - 1 <= this.lastPage
  }

  /** Reads a page without any check. */
  read(number: number, isLeaf = true): Page {
    return new Page(this.file.readPage(number, this.pageBytes), this.file.wordBytes, isLeaf)
  }

  /** Reads the header of a page and the `length` bytes after it, without any check. */
  head(number: number, length = 0): Page {
    const { file } = this
    const bytes = Buffer.allocUnsafe(headerBytesOf(file.wordBytes) + length)
    return new Page(file.read(number * this.pageBytes, bytes), file.wordBytes)
  }

  /** Returns null if the page is not the one that its parent means. */
  page({ number, depth, transaction }: Slot): Page | null {
    if (depth < 1 || !this.exists(number)) return null
    const page = this.read(number, depth === 1)
    if (!page.hasHeader(number, depth === 1 ? PAGE_KIND.leaf : PAGE_KIND.branch)) return null
    const written = page.transaction
    // A damaged pointer can lead to an earlier version of the same page, which passes every other check.
    const isStale = this.#free !== null && written <= this.#free.transaction && this.#free.pages.has(number)
    return written < 1 || written > transaction || isStale ? null : page
  }

  /** Returns the first bytes of a value that has pages of its own, or null if their header contradicts the node. */
  overflow(page: Page, node: number, length: number = page.valueBytes(node)): Buffer | null {
    const { first, transaction, pages } = page.overflowOf(node)
    if (!this.exists(first, pages) || page.headerBytes + page.valueBytes(node) > pages * this.pageBytes) return null
    const head = this.head(first, length)
    const isMeant = head.transaction === transaction && head.overflowPages === pages
    return isMeant && head.hasHeader(first, PAGE_KIND.overflow) ? head.bytes.subarray(head.headerBytes) : null
  }

  /** Returns a leaf node's value as LMDB stores it. */
  stored(page: Page, node: number): Buffer | null {
    if (page.hasOverflow(node)) return this.overflow(page, node)
    return page.bytes.subarray(page.valueAt(node), page.valueAt(node) + page.valueBytes(node))
  }
}
