/**
 * The pages of LMDB's file, in version 2 of its data format. This is on the hot path of reads and writes (benchmark:
 * `bench/micro/rocksdb.ts`). Numbers are little endian, and a word has 8 bytes, or 4 on a 32-bit system.
 *
 *     page      number word | transaction word | u16 | kind u16 | lower u16 | upper u16 | body
 *               of an overflow, `lower` and `upper` are its number of pages u32
 *     body      of a branch or leaf: node offsets u16, up to `lower` | unused | nodes, from `upper`
 *               of pages 0 and 1:    magic u32 | version u32 | word | word | tree of free pages | tree of trees | last page word
 *                                    | transaction word
 *     tree      page size u32 | flags u16 | depth u16 | words: branches, leaves, overflow pages, entries, root or -1
 *     node      of a branch: child page u48 | key length u16 | key
 *               of a leaf:   value length u32 | flags u16 | key length u16 | key | value or overflow
 *     overflow  first page word | transaction word | number of pages word
 *
 * Pages are copied on write, so no page has a higher transaction number than its parent.
 */

export const NATIVE_WORD_BYTES = process.arch === 'arm' || process.arch === 'ia32' ? 4 : 8
export const PAGE_SIZES = [4_096, 8_192, 16_384, 32_768, 65_536]
export const META_PAGES = 2
export const PAGE_KIND = { branch: 1, leaf: 2, overflow: 4, meta: 8 } as const
export const NODE_FLAG = { overflow: 1, tree: 2 } as const
export const NODE_HEADER_BYTES = 8

/** The file does not have the layout that is drawn above. */
export class LayoutError extends Error {}

export function unlessDamaged<Result>(read: () => Result): Result | null {
  try {
    return read()
  } catch (error) {
    if (error instanceof LayoutError) return null
    throw error
  }
}

export function headerBytesOf(wordBytes: number): number {
  return 2 * wordBytes + 8
}

/** Reads a signed word. */
export function wordAt(bytes: Buffer, at: number, wordBytes: number): number {
  return wordBytes === 8 ? bytes.readUInt32LE(at) + 2 ** 32 * bytes.readInt32LE(at + 4) : bytes.readInt32LE(at)
}

/** Scratch space of {@link Page.tiles}: the end of the node at each even position. */
const nodeEnds = new Int32Array(64 * 1024)

/** A private copy of a page, or of its beginning. Its bytes may be damaged. A node is identified by its position. */
export class Page {
  readonly bytes: Buffer
  readonly isLeaf: boolean
  readonly headerBytes: number
  readonly #wordBytes: number
  readonly #view: DataView

  /** @param isLeaf how to read the nodes, whatever the header says */
  constructor(bytes: Buffer, wordBytes: number, isLeaf = true) {
    this.bytes = bytes
    this.isLeaf = isLeaf
    this.headerBytes = headerBytesOf(wordBytes)
    this.#wordBytes = wordBytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  }

  hasHeader(number: number, kind: number): boolean {
    return this.word(0) === number && this.#u16(this.headerBytes - 6) === kind
  }

  word(at: number): number {
    return wordAt(this.bytes, at, this.#wordBytes)
  }

  get transaction(): number {
    return this.word(this.#wordBytes)
  }

  /** The number of pages of an overflow that begins with this page. */
  get overflowPages(): number {
    return this.#view.getUint32(this.headerBytes - 4, true)
  }

  /** The size of the table of node offsets. */
  get tableBytes(): number {
    return this.#u16(this.headerBytes - 4)
  }

  /** The position of the node that is physically first. */
  get upper(): number {
    return this.headerBytes + this.#u16(this.headerBytes - 2)
  }

  /** Returns the nodes that the table of offsets lists, unchecked. */
  listedNodes(): number[] {
    const end = Math.min(this.headerBytes + this.tableBytes, this.bytes.length)
    const nodes: number[] = []
    for (let at = this.headerBytes; at + 2 <= end; at += 2) nodes.push(this.headerBytes + this.#u16(at))
    return nodes
  }

  /** Returns the nodes, or null unless they fill their part of the page exactly and have only the allowed flags. */
  soundNodes(flags: number): number[] | null {
    const { tableBytes, upper } = this
    if (tableBytes === 0 || tableBytes % 2 !== 0 || this.headerBytes + tableBytes > upper) return null
    const nodes = this.listedNodes()
    if (!this.tiles(nodes, upper)) return null
    if (this.isLeaf) for (const node of nodes) if ((this.flagsOf(node) & ~flags) !== 0) return null
    return nodes
  }

  /** Whether the nodes cover the page from `from` to its end, without a gap or an overlap. */
  tiles(nodes: readonly number[], from: number): boolean {
    let isAligned = from % 2 === 0
    for (const node of nodes) {
      isAligned &&= node % 2 === 0
      nodeEnds[node >> 1] = this.endOf(node)
    }
    let at = from
    let count = 0
    for (; nodeEnds[at >> 1]! > at; count++) at = nodeEnds[at >> 1]!
    for (const node of nodes) nodeEnds[node >> 1] = 0
    return isAligned && at === this.bytes.length && count === nodes.length
  }

  /** Whether the keys ascend strictly within [low, high). The first node of a branch has no key. */
  isOrdered(nodes: readonly number[], low: Uint8Array, high: Uint8Array | undefined): boolean {
    const first = this.isLeaf ? 0 : 1
    if (nodes.length <= first) return true
    for (let i = first + 1; i < nodes.length; i++) if (!this.#precedes(nodes[i - 1]!, nodes[i]!)) return false
    if (this.compare(nodes[first]!, low) < first) return false
    return high === undefined || this.compare(nodes[nodes.length - 1]!, high) < 0
  }

  /** Returns the position after a node, or 0 if it does not fit in the page. The other methods need a node that fits. */
  endOf(node: number): number {
    if (node + NODE_HEADER_BYTES > this.bytes.length) return 0
    let end = this.valueAt(node)
    if (this.isLeaf) end += this.hasOverflow(node) ? 3 * this.#wordBytes : this.valueBytes(node)
    return end > this.bytes.length ? 0 : end + (end & 1)
  }

  keyOf(node: number): Buffer {
    return this.bytes.subarray(node + NODE_HEADER_BYTES, this.valueAt(node))
  }

  valueAt(node: number): number {
    return node + NODE_HEADER_BYTES + this.#u16(node + 6)
  }

  valueBytes(node: number): number {
    return this.#view.getUint32(node, true)
  }

  flagsOf(node: number): number {
    return this.#u16(node + 4)
  }

  hasOverflow(node: number): boolean {
    return (this.flagsOf(node) & NODE_FLAG.overflow) !== 0
  }

  overflowOf(node: number): { first: number; transaction: number; pages: number } {
    const at = this.valueAt(node)
    return {
      first: this.word(at),
      transaction: this.word(at + this.#wordBytes),
      pages: this.word(at + 2 * this.#wordBytes),
    }
  }

  childOf(node: number): number {
    return this.bytes.readUIntLE(node, this.#wordBytes === 8 ? 6 : 4)
  }

  /** Compares a node's key with `key`. */
  compare(node: number, key: Uint8Array): number {
    const { bytes } = this
    const at = node + NODE_HEADER_BYTES
    const length = this.#u16(node + 6)
    const shared = Math.min(length, key.length)
    for (let i = 0; i < shared; i++) {
      const difference = bytes[at + i]! - key[i]!
      if (difference !== 0) return difference
    }
    return length - key.length
  }

  #precedes(a: number, b: number): boolean {
    const view = this.#view
    const aBytes = this.#u16(a + 6)
    const bBytes = this.#u16(b + 6)
    const end = NODE_HEADER_BYTES + Math.min(aBytes, bBytes)
    let i = NODE_HEADER_BYTES
    while (i + 4 <= end && view.getInt32(a + i, true) === view.getInt32(b + i, true)) i += 4
    for (; i < end; i++) {
      const difference = view.getUint8(a + i) - view.getUint8(b + i)
      if (difference !== 0) return difference < 0
    }
    return aBytes < bBytes
  }

  #u16(at: number): number {
    return this.#view.getUint16(at, true)
  }
}

/** A set of page numbers, with one bit for each. */
export class PageSet {
  readonly bits: Uint8Array

  constructor(bits: Uint8Array) {
    this.bits = bits
  }

  static upTo(lastPage: number): PageSet {
    return new PageSet(new Uint8Array(Math.floor(lastPage / 8) + 1))
  }

  has(page: number): boolean {
    return page < 8 * this.bits.length && (this.bits[page >>> 3]! & (1 << (page & 7))) !== 0
  }

  /** Returns false if the page was in the set already. */
  add(page: number): boolean {
    if (this.has(page)) return false
    this.bits[page >>> 3]! |= 1 << (page & 7)
    return true
  }
}
