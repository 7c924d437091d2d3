/** Reads LMDB's file without trusting any part of it. `lmdb/data-file.ts` draws the layout. */
import { crc32 } from 'node:zlib'
import { correctBit, POLYNOMIALS } from './flipped-bit.ts'
import type { Row } from './scratch.ts'
import type { SourceFile } from './source-file.ts'

const MAGIC = 0xbeefc0de
const KINDS = { branch: 1, leaf: 2, meta: 8 } as const
const NODE = { headerBytes: 8, hasOverflow: 1, isTree: 2 } as const
const CRC_BYTES = 4
const VALUE_BYTES_MAX = 256 * 2 ** 20
const PAGE_SIZES = [4_096, 8_192, 16_384, 32_768, 65_536]
const SAMPLED_PAGES = 1_024

export interface Page {
  number: number
  transaction: number
  bytes: Buffer
  kind: 'branch' | 'leaf' | null
  /** The positions of the nodes, in key order. */
  nodes: number[]
  /** Whether the nodes fill exactly the space that the header gives them. */
  isWhole: boolean
}

export interface TreeRoot {
  /** Negative if the tree is empty. */
  root: number
  entries: number
}

export class LmdbFile {
  readonly pages: number
  readonly #file: SourceFile
  readonly #pageBytes: number
  readonly #wordBytes: number
  readonly #headerBytes: number

  constructor(file: SourceFile) {
    this.#file = file
    // The meta pages may be lost, so take the sizes with which most pages have their own number and a valid kind.
    const shapes = PAGE_SIZES.flatMap((pageBytes) =>
      [8, 4].map((wordBytes) => ({ pageBytes, wordBytes, score: scoreOf(file, pageBytes, wordBytes) })),
    )
    const { pageBytes, wordBytes } = shapes.reduce((best, each) => (each.score > best.score ? each : best))
    this.#pageBytes = pageBytes
    this.#wordBytes = wordBytes
    this.#headerBytes = 2 * wordBytes + 8
    this.pages = Math.ceil(file.size / pageBytes)
  }

  /** Returns the roots that a meta page names, or null if it is none. */
  meta(number: number): { free: TreeRoot; main: TreeRoot } | null {
    const bytes = this.#bytesOf(number)
    if (bytes.readUInt32LE(this.#headerBytes) !== MAGIC) return null
    const at = this.#headerBytes + 8 + 2 * this.#wordBytes
    return { free: this.#rootAt(bytes, at), main: this.#rootAt(bytes, at + 8 + 5 * this.#wordBytes) }
  }

  page(number: number): Page {
    const bytes = this.#bytesOf(number)
    const body = this.#headerBytes
    const flags = this.word(bytes, 0) === number ? bytes[body - 6] : 0
    const kind = flags === KINDS.branch ? 'branch' : flags === KINDS.leaf ? 'leaf' : null
    const page: Page = { number, transaction: this.word(bytes, 1), bytes, kind, nodes: [], isWhole: false }
    const [lower, upper] = [body + bytes.readUInt16LE(body - 4), body + bytes.readUInt16LE(body - 2)]
    if (kind === null || lower >= bytes.length) return page
    for (let at = body; at < lower; at += 2) page.nodes.push(body + bytes.readUInt16LE(at))
    let end = upper
    for (const node of page.nodes.toSorted((a, b) => a - b)) end = node === end ? this.#endOf(page, node) : Number.NaN
    page.isWhole = end === bytes.length
    return page
  }

  keyOf({ bytes }: Page, node: number): Buffer {
    return bytes.subarray(node + NODE.headerBytes, node + NODE.headerBytes + bytes.readUInt16LE(node + 6))
  }

  childOf({ bytes }: Page, node: number): number {
    return bytes.readUIntLE(node, this.#wordBytes === 8 ? 6 : 4)
  }

  /** Returns the unverified key and value of a leaf's node, or null if they cannot exist. */
  rowOf(page: Page, node: number): Row | null {
    const { bytes } = page
    if (!(this.#endOf(page, node) <= bytes.length)) return null
    const key = this.keyOf(page, node)
    const [length, rest] = [bytes.readUInt32LE(node), bytes.subarray(node + NODE.headerBytes + key.length)]
    if ((bytes[node + 4]! & NODE.hasOverflow) === 0) return { key, value: rest.subarray(0, length) }
    const first = this.word(rest, 0)
    if (first < 0 || length > VALUE_BYTES_MAX) return null
    return { key, value: this.#file.read(first * this.#pageBytes + this.#headerBytes, length) }
  }

  /** Finds the records of a leaf whose header or node offsets are damaged. Its unused space may hold deleted ones. */
  *searchNodes(page: Page): Generator<Row> {
    const leaf: Page = { ...page, kind: 'leaf' }
    for (let node = this.#headerBytes; node + NODE.headerBytes < page.bytes.length; ) {
      const record = page.bytes.readUInt16LE(node + 4) <= NODE.hasOverflow ? verified(this.rowOf(leaf, node)) : null
      if (record !== null) yield record
      node = record === null ? node + 2 : this.#endOf(leaf, node)
    }
  }

  /** Returns the trees that a page lists by name, or null if it is not such a list. */
  treesIn(page: Page): Map<string, TreeRoot> | null {
    if (page.kind !== 'leaf' || !page.isWhole || page.nodes.some((node) => page.bytes[node + 4] !== NODE.isTree))
      return null
    const rows = page.nodes.map((node) => this.rowOf(page, node)!)
    return new Map(rows.map(({ key, value }) => [key.toString().replace(/\0$/, ''), this.#rootAt(value, 0)]))
  }

  /** Returns the signed word with this index, or NaN if `bytes` is too short. */
  word(bytes: Buffer, index: number): number {
    const at = index * this.#wordBytes
    if (at + this.#wordBytes > bytes.length) return Number.NaN
    return this.#wordBytes === 8 ? bytes.readUInt32LE(at) + 2 ** 32 * bytes.readInt32LE(at + 4) : bytes.readInt32LE(at)
  }

  #rootAt(bytes: Buffer, at: number): TreeRoot {
    const words = bytes.subarray(at + 8)
    return { entries: this.word(words, 3), root: this.word(words, 4) }
  }

  #endOf({ bytes, kind }: Page, node: number): number {
    if (node + NODE.headerBytes > bytes.length) return Number.NaN
    const valueBytes = bytes[node + 4]! & NODE.hasOverflow ? 3 * this.#wordBytes : bytes.readUInt32LE(node)
    const end = node + NODE.headerBytes + bytes.readUInt16LE(node + 6) + (kind === 'branch' ? 0 : valueBytes)
    return end + (end % 2)
  }

  #bytesOf(number: number): Buffer {
    const parts = number >= 0 && number < this.pages ? [this.#file.read(number * this.#pageBytes, this.#pageBytes)] : []
    return Buffer.concat([...parts, Buffer.alloc(0)], this.#pageBytes)
  }
}

function scoreOf(file: SourceFile, pageBytes: number, wordBytes: number): number {
  const pages = Math.floor(file.size / pageBytes)
  const kinds: number[] = Object.values(KINDS)
  let score = 0
  for (let number = 1; number < pages; number += Math.ceil(pages / SAMPLED_PAGES)) {
    const header = file.read(number * pageBytes, 24)
    if (header.readUInt32LE(0) === number && kinds.includes(header[2 * wordBytes + 2]!)) score++
  }
  return score
}

/** Returns a stored row without its checksum, or null if that does not match. */
export function verified(row: Row | null): Row | null {
  if (row === null || row.key.length === 0 || row.value.length < CRC_BYTES) return null
  return differenceOf(row) === 0 ? { key: row.key, value: row.value.subarray(CRC_BYTES) } : null
}

/** Like {@link verified}, for a row that has one flipped bit. */
export function corrected(row: Row | null): Row | null {
  if (row === null || row.value.length < CRC_BYTES) return null
  const bytes = Buffer.concat([row.key, row.value.subarray(CRC_BYTES)])
  if (!correctBit(bytes, differenceOf(row), POLYNOMIALS.crc32)) return null
  return { key: bytes.subarray(0, row.key.length), value: bytes.subarray(row.key.length) }
}

function differenceOf({ key, value }: Row): number {
  return value.readUInt32LE(0) ^ crc32(value.subarray(CRC_BYTES), crc32(key))
}
