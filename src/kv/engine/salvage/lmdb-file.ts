/** Reads the records of LMDB's file without trusting any part of it. The file may come from another platform. */

import { correctBit, POLYNOMIALS } from '../disk/flipped-bit.ts'
import type { SourceFile } from '../disk/source-file.ts'
import { CRC_BYTES, mismatchOf } from '../lmdb/layout.ts'
import { headerBytesOf, NODE_FLAG, NODE_HEADER_BYTES, PAGE_KIND, PAGE_SIZES, type Page } from '../lmdb/page.ts'
import { PageSource } from '../lmdb/page-source.ts'
import type { Row } from '../scan.ts'

const VALUE_BYTES_MAX = 256 * 2 ** 20
const SAMPLED_PAGES = 1_024

/** The meta pages may be lost, so this takes the sizes with which most pages have their own number and a valid kind. */
export function pagesIn(file: SourceFile): PageSource {
  const read = (at: number, bytes: Buffer): Buffer => bytes.fill(0, file.read(at, bytes.length).copy(bytes))
  const candidates = PAGE_SIZES.flatMap((pageBytes) =>
    [8, 4].map((wordBytes) => {
      const size = { pageBytes, lastPage: Math.ceil(file.size / pageBytes) - 1 }
      const readPage = (number: number): Buffer => {
        const bytes = read(number * pageBytes, Buffer.allocUnsafe(pageBytes))
        // No kind of page uses the upper byte of its field, so damage there need not cost the page.
        bytes[headerBytesOf(wordBytes) - 5] = 0
        return bytes
      }
      const source = new PageSource({ wordBytes, verified: new Set(), read, readPage }, size)
      return { source, score: scoreOf(source) }
    }),
  )
  return candidates.reduce((best, each) => (each.score > best.score ? each : best)).source
}

function scoreOf(source: PageSource): number {
  let score = 0
  for (let number = 1; number <= source.lastPage; number += Math.ceil(source.lastPage / SAMPLED_PAGES)) {
    const head = source.head(number)
    if ([PAGE_KIND.branch, PAGE_KIND.leaf, PAGE_KIND.meta].some((kind) => head.hasHeader(number, kind))) score++
  }
  return score
}

/** Returns the unverified key and value of a leaf's node, or null if they cannot exist. An overflow needs no header. */
export function rowOf(source: PageSource, page: Page, node: number): Row<Buffer> | null {
  if (page.endOf(node) === 0) return null
  const key = page.keyOf(node)
  if (!page.hasOverflow(node)) return { key, value: source.stored(page, node)! }
  const [{ first }, length] = [page.overflowOf(node), page.valueBytes(node)]
  if (length > VALUE_BYTES_MAX || !source.exists(first, Math.ceil(length / source.pageBytes))) return null
  return { key, value: source.head(first, length).bytes.subarray(page.headerBytes) }
}

/** Finds the records of a leaf whose header or node offsets are damaged. Its unused space may hold deleted ones. */
export function* searchNodes(source: PageSource, page: Page): Generator<Row<Buffer>> {
  for (let node = page.headerBytes; node + NODE_HEADER_BYTES < page.bytes.length;) {
    const record = page.flagsOf(node) <= NODE_FLAG.overflow ? verified(rowOf(source, page, node)) : null
    if (record !== null) yield record
    node = record === null ? node + 2 : page.endOf(node)
  }
}

/** Returns a stored row without its checksum, or null if that does not match. */
export function verified(row: Row<Buffer> | null): Row<Buffer> | null {
  if (row === null || row.key.length === 0 || row.value.length < CRC_BYTES) return null
  return mismatchOf(row.key, row.value) === 0 ? { key: row.key, value: row.value.subarray(CRC_BYTES) } : null
}

/** Like {@link verified}, for a row that has one flipped bit. */
export function corrected(row: Row<Buffer> | null): Row<Buffer> | null {
  if (row === null || row.value.length < CRC_BYTES) return null
  const bytes = Buffer.concat([row.key, row.value.subarray(CRC_BYTES)])
  if (!correctBit(bytes, mismatchOf(row.key, row.value), POLYNOMIALS.crc32)) return null
  return { key: bytes.subarray(0, row.key.length), value: bytes.subarray(row.key.length) }
}
