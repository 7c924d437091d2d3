/**
 * Direct access to the pages of LMDB's file, for the scrubber. LMDB has no call that lists or clears unused bytes.
 *
 * This is version 2 of LMDB's data format. Numbers are little endian, and a word has 8 bytes, or 4 on a 32-bit system.
 *
 *     page      number word | transaction word | u16 | flags u16 | lower u16 | upper u16 | body
 *     body      of a branch or leaf: node offsets u16, up to `lower` | unused | nodes, from `upper`
 *               of pages 0 and 1:    magic u32 | version u32 | word | word | tree of free pages | tree of trees | last page word
 *                                    | transaction word
 *     tree      page size u32 | u32 | 4 words | root page word, or all ones if it is empty
 *     node      of a branch: child page u48 | key length u16 | key
 *               of a leaf:   value length u32 | flags u16 | key length u16 | key | value or overflow
 *     overflow  first page word | transaction word | number of pages word
 *
 * Pages are copied on write, so no page has a higher transaction number than its parent.
 */
import { closeSync, fdatasyncSync, openSync, readSync, writeSync } from 'node:fs'

export const MAGIC = 0xbeefc0de
export const VERSION = 2
const META_PAGES = 2
const META_BYTES = 256
const PAGE_KIND = { branch: 1, leaf: 2 }
const NODE_HEADER_BYTES = 8
const HAS_OVERFLOW = 1

/** The file does not have the layout that is drawn above. */
export class LayoutError extends Error {}

/** A span of the file. */
export interface Extent {
  at: number
  bytes: number
}

/** The latest committed state. A root is null if its tree is empty. */
export interface Meta {
  transaction: number
  lastPage: number
  freeRoot: number | null
  mainRoot: number | null
}

export interface TreePage {
  isLeaf: boolean
  bytes: Buffer
  /** The positions of the nodes in `bytes`, in key order. */
  nodes: number[]
  /** The unused bytes between the node offsets and the nodes, and their position in the file. */
  gap: Buffer
  gapAt: number
}

/** A value that is stored on pages of its own. `tail` is the unused rest of those pages. */
export interface Overflow {
  transaction: number
  value: Extent
  tail: Extent
}

export class DataFile {
  readonly #file: number
  #wordBytes = 8
  #lastPage = 0
  pageBytes = 0

  constructor(path: string) {
    this.#file = openSync(path, 'r+')
  }

  get #headerBytes(): number {
    return 2 * this.#wordBytes + 8
  }

  /** Reads the latest committed state. Call it after each commit, before any other page is read. */
  meta(): Meta {
    const first = this.read({ at: 0, bytes: META_BYTES })
    this.#wordBytes = first.readUInt32LE(24) === MAGIC ? 8 : 4
    const word = this.#wordBytes
    const body = this.#headerBytes
    if (first.readUInt32LE(body) !== MAGIC || first.readUInt16LE(body + 4) !== VERSION)
      throw new LayoutError('its format is unknown')
    const [trees, treeBytes] = [body + 8 + 2 * word, 8 + 5 * word]
    this.pageBytes = first.readUInt32LE(trees)
    const [a, b] = [first, this.read({ at: this.pageBytes, bytes: META_BYTES })].map((page) => ({
      freeRoot: this.rootOf(page.subarray(trees)),
      mainRoot: this.rootOf(page.subarray(trees + treeBytes)),
      lastPage: this.#word(page, trees + 2 * treeBytes),
      transaction: this.#word(page, trees + 2 * treeBytes + word),
    })) as [Meta, Meta]
    const latest = a.transaction >= b.transaction ? a : b
    this.#lastPage = latest.lastPage
    return latest
  }

  /** Reads a branch or leaf. Returns null if neither it nor any page below it was written after transaction `since`. */
  treePage(number: number, since: number): TreePage | null {
    const at = this.extentOf(number, 1).at
    const bytes = this.read({ at, bytes: this.pageBytes })
    const body = this.#headerBytes
    const kind = bytes.readUInt16LE(body - 6) & 0xff
    const [lower, upper] = [body + bytes.readUInt16LE(body - 4), body + bytes.readUInt16LE(body - 2)]
    const isTree = this.#word(bytes, 0) === number && (kind === PAGE_KIND.branch || kind === PAGE_KIND.leaf)
    if (!isTree || lower > upper || upper > bytes.length) throw new LayoutError(`page ${number} is damaged`)
    if (this.#word(bytes, this.#wordBytes) <= since) return null
    const nodes: number[] = []
    for (let offset = body; offset < lower; offset += 2) nodes.push(body + bytes.readUInt16LE(offset))
    if (nodes.some((node) => node < upper || node + NODE_HEADER_BYTES > bytes.length))
      throw new LayoutError(`page ${number} is damaged`)
    return { isLeaf: kind === PAGE_KIND.leaf, bytes, nodes, gap: bytes.subarray(lower, upper), gapAt: at + lower }
  }

  keyOf({ bytes }: TreePage, node: number): Buffer {
    return bytes.subarray(node + NODE_HEADER_BYTES, node + NODE_HEADER_BYTES + bytes.readUInt16LE(node + 6))
  }

  childOf({ bytes }: TreePage, node: number): number {
    return bytes.readUIntLE(node, this.#wordBytes === 8 ? 6 : 4)
  }

  /** Returns the value of a leaf's node that has no overflow. */
  valueOf({ bytes }: TreePage, node: number): Buffer {
    const at = node + NODE_HEADER_BYTES + bytes.readUInt16LE(node + 6)
    return bytes.subarray(at, at + bytes.readUInt32LE(node))
  }

  overflowOf({ bytes }: TreePage, node: number): Overflow | null {
    if ((bytes.readUInt16LE(node + 4) & HAS_OVERFLOW) === 0) return null
    const at = node + NODE_HEADER_BYTES + bytes.readUInt16LE(node + 6)
    const pages = this.extentOf(this.#word(bytes, at), this.#word(bytes, at + 2 * this.#wordBytes))
    const value = { at: pages.at + this.#headerBytes, bytes: bytes.readUInt32LE(node) }
    const tail = { at: value.at + value.bytes, bytes: pages.bytes - this.#headerBytes - value.bytes }
    if (tail.bytes < 0) throw new LayoutError(`the value at byte ${value.at} is damaged`)
    return { transaction: this.#word(bytes, at + this.#wordBytes), value, tail }
  }

  /** Throws unless the header of a value's pages confirms their position and number. */
  confirm({ value, tail }: Overflow): void {
    const at = value.at - this.#headerBytes
    const header = this.read({ at, bytes: this.#headerBytes })
    const isFirst = header.length === this.#headerBytes && this.#word(header, 0) * this.pageBytes === at
    if (!isFirst || at + header.readUInt32LE(this.#headerBytes - 4) * this.pageBytes !== tail.at + tail.bytes)
      throw new LayoutError(`the value at byte ${value.at} is damaged`)
  }

  rootOf(tree: Buffer): number | null {
    const root = this.#word(tree, 8 + 4 * this.#wordBytes)
    return root < 0 ? null : root
  }

  /** Returns the transaction that freed the pages of a node in the tree of free pages. */
  freedBy(page: TreePage, node: number): number {
    return this.#word(this.keyOf(page, node), 0)
  }

  /**
   * Lists the pages in a value of the tree of free pages. It has a count and that many entries. An entry is a page, or 0
   * for none, or the negated length of a run whose first page follows.
   */
  *freePages(value: Buffer): Generator<number> {
    const count = this.#word(value, 0)
    for (let index = 1; index <= count; index++) {
      const entry = this.#word(value, index * this.#wordBytes)
      if (entry === 0) continue
      const [first, length] = entry > 0 ? [entry, 1] : [this.#word(value, ++index * this.#wordBytes), -entry]
      this.extentOf(first, length)
      for (let page = first; page < first + length; page++) yield page
    }
  }

  extentOf(page: number, count: number): Extent {
    if (page < META_PAGES || page + count - 1 > this.#lastPage) throw new LayoutError(`page ${page} does not exist`)
    return { at: page * this.pageBytes, bytes: count * this.pageBytes }
  }

  /** The result is shorter if the file ends earlier, as it does if its last pages were freed before they were written. */
  read({ at, bytes }: Extent): Buffer {
    const buffer = Buffer.allocUnsafe(bytes)
    let filled = 0
    for (let count = 1; count > 0 && filled < bytes; filled += count)
      count = readSync(this.#file, buffer, filled, bytes - filled, at + filled)
    return buffer.subarray(0, filled)
  }

  write(bytes: Buffer, at: number): void {
    for (let done = 0; done < bytes.length; ) done += writeSync(this.#file, bytes, done, bytes.length - done, at + done)
  }

  sync(): void {
    fdatasyncSync(this.#file)
  }

  close(): void {
    closeSync(this.#file)
  }

  /** Reads a signed word. */
  #word(bytes: Buffer, at: number): number {
    if (at + this.#wordBytes > bytes.length) throw new LayoutError('a record is truncated')
    return this.#wordBytes === 8 ? bytes.readUInt32LE(at) + 2 ** 32 * bytes.readInt32LE(at + 4) : bytes.readInt32LE(at)
  }
}
