/**
 * Reads and checks the pages that describe a committed state of LMDB's file: the meta pages, the tree of trees, the
 * engine's internal keys and the lists of free pages. `page.ts` draws their layout.
 */

import { fstatSync } from 'node:fs'
import { asBuffer } from '../../../base/bytes/binary.ts'
import { FIRST_KEY } from '../bytes.ts'
import { DamagedStoreError } from '../damage.ts'
import { decodeNumber, encodeNumber } from '../disk/layout.ts'
import { FAMILIES } from '../engine.ts'
import { checksum } from './checksum.ts'
import { INTERNAL_FAMILY } from './layout.ts'
import {
  headerBytesOf,
  LayoutError,
  META_PAGES,
  NODE_FLAG,
  PAGE_KIND,
  PAGE_SIZES,
  Page,
  PageSet,
  unlessDamaged,
  wordAt,
} from './page.ts'
import type { PageFile } from './page-file.ts'
import { type PageReader, PageSource, type Slot } from './page-source.ts'
import { SoundPage, throwDamaged, walk } from './walk.ts'

/**
 * This internal key holds the transaction that wrote it, and a CRC of the other internal keys (two u64 BE). An older
 * release does not update it, so it counts only if no later transaction has changed those keys.
 */
export const CHECKSUM_KEY = Buffer.from('checksum')

const MAGIC = 0xbeefc0de
const VERSION = 2
const INTEGER_KEYS = 8
export const DEPTH_MAX = 32
const PAGES_MAX = 2 ** 32

export interface TreeRecord {
  /** -1 if the tree is empty. */
  root: number
  flags: number
  depth: number
  leaves: number
  pages: number
  entries: number
}

export interface Meta {
  pageBytes: number
  transaction: number
  lastPage: number
  free: TreeRecord
  main: TreeRecord
}

/** A committed state. It is plain data, which the storage thread sends to the readers. */
export interface State extends Meta {
  /** In the order of FAMILIES. */
  trees: TreeRecord[]
  internalTree: TreeRecord
  internal: Map<string, Uint8Array>
  /** False if an older release made the last commit. */
  hasChecksum: boolean
  /** The trees of a later release. */
  unknownTrees: TreeRecord[]
  /** Damage that affects no record, but that LMDB itself must not meet. */
  flaw: string | null
}

export const EMPTY: TreeRecord = { root: -1, flags: 0, depth: 0, leaves: 0, pages: 0, entries: 0 }

/** Returns the latest state that can be read. The durable marker reveals whether a later one is lost. */
export function readState(file: PageFile): State {
  const metas = readMetas(file)
  let reason = 'its meta pages are damaged'
  for (const meta of metas) {
    try {
      const state = stateOf(file, meta)
      const hasBoth = meta === metas[0] && metas[1]?.transaction === Math.max(0, meta.transaction - 1)
      if (!hasBoth) state.flaw = 'a meta page is damaged'
      return state
    } catch (error) {
      if (!(error instanceof LayoutError)) throw error
      if (meta === metas[0]) reason = error.message
    }
  }
  throw new DamagedStoreError('unreadable', `data.mdb is unreadable: ${reason}`)
}

/** Returns the valid meta pages, the latest first. */
export function readMetas(file: PageReader): Meta[] {
  const first = readMeta(file, 0, 0)
  for (const pageBytes of first === null ? PAGE_SIZES : [first.pageBytes]) {
    const second = readMeta(file, 1, pageBytes)
    if (second?.pageBytes !== pageBytes) continue
    return first === null ? [second] : [first, second].sort((a, b) => b.transaction - a.transaction)
  }
  return first === null ? [] : [first]
}

function readMeta(file: PageReader, number: number, at: number): Meta | null {
  const { wordBytes } = file
  const body = headerBytesOf(wordBytes)
  const freeAt = body + 8 + 2 * wordBytes
  const mainAt = freeAt + treeBytesOf(wordBytes)
  const lastPageAt = mainAt + treeBytesOf(wordBytes)
  const bytes = file.read(at, Buffer.allocUnsafe(lastPageAt + 2 * wordBytes))
  const page = new Page(bytes, wordBytes)
  const meta = {
    pageBytes: bytes.readUInt32LE(freeAt),
    free: treeRecordAt(bytes, freeAt, wordBytes),
    main: treeRecordAt(bytes, mainAt, wordBytes),
    lastPage: page.word(lastPageAt),
    transaction: page.word(lastPageAt + wordBytes),
  }
  const isValid =
    page.hasHeader(number, PAGE_KIND.meta) &&
    bytes.readUInt32LE(body) === MAGIC &&
    bytes.readUInt16LE(body + 4) === VERSION &&
    meta.free.flags === INTEGER_KEYS &&
    meta.main.flags === 0 &&
    PAGE_SIZES.includes(meta.pageBytes) &&
    meta.lastPage >= META_PAGES - 1 &&
    meta.lastPage < PAGES_MAX
  return isValid ? meta : null
}

function treeBytesOf(wordBytes: number): number {
  return 8 + 5 * wordBytes
}

function treeRecordAt(bytes: Buffer, at: number, wordBytes: number): TreeRecord {
  const word = (index: number) => wordAt(bytes, at + 8 + index * wordBytes, wordBytes)
  const leaves = word(1)
  return {
    root: word(4),
    flags: bytes.readUInt16LE(at + 4),
    depth: bytes.readUInt16LE(at + 6),
    leaves,
    pages: word(0) + leaves + word(2),
    entries: word(3),
  }
}

function stateOf(file: PageFile, { pageBytes, transaction, lastPage, free, main }: Meta): State {
  const state: State = {
    pageBytes,
    transaction,
    lastPage,
    free,
    main,
    trees: FAMILIES.map(() => EMPTY),
    internalTree: EMPTY,
    internal: new Map(),
    hasChecksum: false,
    unknownTrees: [],
    flaw: null,
  }
  for (const [name, tree] of readTrees(file, state)) {
    const index = (FAMILIES as readonly string[]).indexOf(name)
    if (index >= 0) state.trees[index] = tree
    else if (name === INTERNAL_FAMILY) state.internalTree = tree
    else state.unknownTrees.push(tree)
    const isEmpty = tree.root === -1
    if (tree.flags !== 0 || isEmpty !== (tree.depth === 0) || isEmpty !== (tree.entries === 0))
      state.flaw = 'the record of a tree is damaged'
  }
  // An older release has fewer trees and a later one more, but only damage renames one.
  if (state.unknownTrees.length > 0 && [state.internalTree, ...state.trees].includes(EMPTY))
    throw new LayoutError('the name of a tree is damaged')
  readInternal(file, state)
  return state
}

/** Returns the trees by name, and throws LayoutError if their list is damaged. */
export function readTrees(file: PageReader, meta: Meta): Map<string, TreeRecord> {
  const { rows, written } = readRows(file, meta, meta.main)
  if (written !== meta.transaction || rows.some(([, value]) => value.length !== treeBytesOf(file.wordBytes)))
    throw new LayoutError('the list of trees is damaged')
  const nameOf = (key: Buffer) => key.toString('latin1', 0, key.at(-1) === 0 ? key.length - 1 : key.length)
  return new Map(rows.map(([key, value]) => [nameOf(key), treeRecordAt(value, 0, file.wordBytes)]))
}

function readInternal(file: PageFile, state: State): void {
  const { rows, written } = readRows(file, state, state.internalTree)
  for (const [key, value] of rows) state.internal.set(key.toString('latin1'), new Uint8Array(value))
  const stored = getInternal(state, CHECKSUM_KEY)
  if (stored?.length !== 16 || decodeNumber(stored) !== written) return
  if (!internalChecksum(written, rows).equals(stored)) throw new LayoutError('the internal keys are damaged')
  state.hasChecksum = true
}

export function getInternal(state: State | null, key: Uint8Array): Uint8Array | undefined {
  return state?.internal.get(asBuffer(key).toString('latin1'))
}

/** Returns the value of CHECKSUM_KEY. It does not depend on the order of the rows. */
export function internalChecksum(transaction: number, rows: Iterable<[Uint8Array, Uint8Array]>): Buffer {
  let sum = 0
  for (const [key, value] of rows)
    if (!CHECKSUM_KEY.equals(key)) sum ^= checksum(value, 0, value.length, checksum(key, 0, key.length))
  return Buffer.concat([encodeNumber(transaction), encodeNumber(sum >>> 0)])
}

/** Returns null if the tree is empty. Two of three fields decide that, because one may be damaged. */
export function rootSlot({ transaction }: Meta, { root, depth, entries }: TreeRecord): Slot | null {
  if (Number(root === -1) + Number(depth === 0) + Number(entries === 0) >= 2) return null
  return { number: root, depth: Math.min(depth, DEPTH_MAX), transaction, low: FIRST_KEY, high: undefined }
}

/** Reads a page of a tree that must be undamaged, and throws LayoutError otherwise. */
export function readSound(source: PageSource, meta: Meta, tree: TreeRecord, slot: Slot): SoundPage {
  const flags = tree === meta.main ? NODE_FLAG.tree : NODE_FLAG.overflow
  return SoundPage.of(source.page(slot), slot, flags, tree !== meta.free) ?? throwDamaged(slot)
}

/**
 * Reads all of a tree whose records have no checksums, and throws LayoutError at damage. `written` is the transaction
 * of its root, and `pages` are the pages that it occupies.
 */
export function readRows(
  file: PageReader,
  meta: Meta,
  tree: TreeRecord,
): { rows: [Buffer, Buffer][]; written: number; pages: number[] } {
  const source = new PageSource(file, meta)
  const result = { rows: [] as [Buffer, Buffer][], written: 0, pages: [] as number[] }
  const root = rootSlot(meta, tree)
  for (const { page, slot, nodes } of walk(root, (each) => readSound(source, meta, tree, each))) {
    result.written ||= page.transaction
    result.pages.push(slot.number)
    for (const node of page.isLeaf ? nodes : []) {
      const value = source.stored(page, node)
      if (value === null || (tree === meta.main && page.flagsOf(node) !== NODE_FLAG.tree)) throwDamaged(slot)
      result.rows.push([page.keyOf(node), value])
      if (!page.hasOverflow(node)) continue
      const { first, pages } = page.overflowOf(node)
      for (let each = first; each < first + pages; each++) result.pages.push(each)
    }
  }
  if (result.rows.length !== tree.entries || (root === null && (tree.root !== -1 || tree.depth !== 0)))
    throw new LayoutError('the record of a tree is damaged')
  return result
}

/** Returns the free pages and their number, or null if their lists are damaged. */
export function readFreePages(file: PageReader, meta: Meta): { pages: PageSet; count: number } | null {
  const free = { pages: PageSet.upTo(meta.lastPage), count: 0 }
  const add = (page: number) => {
    free.count++
    return free.pages.add(page)
  }
  return unlessDamaged(() => {
    let previous = -1
    for (const [key, list] of readRows(file, meta, meta.free).rows) {
      const freedBy = freedByOf(key, file.wordBytes)
      if (freedBy <= previous || freedBy > meta.transaction) return null
      previous = freedBy
      if (!everyFreePage(list, file.wordBytes, meta, add)) return null
    }
    return free
  })
}

/** Returns the transaction that freed the pages under a key of the tree of free pages. */
export function freedByOf(key: Buffer, wordBytes: number): number {
  if (key.length !== wordBytes) throw damagedFreeList()
  return wordAt(key, 0, wordBytes)
}

/**
 * Visits the pages in a value of the tree of free pages, and returns false as soon as `visit` does. The value has a count
 * and that many entries. An entry is a page, or 0 for none, or the negated length of a run whose first page follows.
 */
export function everyFreePage(list: Buffer, wordBytes: number, meta: Meta, visit: (page: number) => boolean): boolean {
  const word = (index: number) =>
    (index + 1) * wordBytes <= list.length ? wordAt(list, index * wordBytes, wordBytes) : -1
  const count = word(0)
  if (count < 0 || (count + 1) * wordBytes > list.length) throw damagedFreeList()
  for (let index = 1; index <= count; index++) {
    const entry = word(index)
    if (entry === 0) continue
    const first = entry > 0 ? entry : word(++index)
    const end = first + Math.max(1, -entry)
    if (first < META_PAGES || end - 1 > meta.lastPage) throw damagedFreeList()
    for (let page = first; page < end; page++) if (!visit(page)) return false
  }
  return true
}

function damagedFreeList(): LayoutError {
  return new LayoutError('the list of free pages is damaged')
}

/** Whether a page that is in use lies beyond the end of the file. A page that was freed unwritten may do so. */
export function lacksPages(file: PageFile, { lastPage, pageBytes }: Meta, free: PageSet): boolean {
  for (let page = Math.floor(fstatSync(file.descriptor).size / pageBytes); page <= lastPage; page++)
    if (!free.has(page)) return true
  return false
}

/** Whether the file was overwritten by an older copy of itself since `state` was read. */
export function isRolledBack(file: PageFile, state: State): boolean {
  const [latest, previous] = readMetas(file)
  return (
    previous !== undefined && latest!.transaction < state.transaction && latest!.transaction - previous.transaction <= 1
  )
}

/** The page usage of the LMDB database file. */
export interface Pages {
  /** The bytes of the LMDB file that each column family occupies, in the order of the list `FAMILIES`. */
  familyBytes: number[]
  /** The size in bytes of the free pages that LMDB can reuse. */
  freeBytes: number
  /** The size in bytes of all pages. */
  fileBytes: number
}

export function pagesOf({ pageBytes, lastPage, main, free, trees }: State): Pages {
  const used = [main, free, ...trees].reduce((sum, { pages }) => sum + pages, META_PAGES)
  return {
    familyBytes: trees.map(({ pages }) => pages * pageBytes),
    freeBytes: Math.max(0, lastPage + 1 - used) * pageBytes,
    fileBytes: (lastPage + 1) * pageBytes,
  }
}
