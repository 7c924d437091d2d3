/**
 * Reads and checks the pages that describe a committed state of LMDB's file: the meta pages, the tree of trees, the
 * engine's internal keys and the lists of free pages. `data-file.ts` draws their layout.
 */
import { fstatSync } from 'node:fs'
import { asBuffer } from '../../../base/binary.ts'
import { FIRST_KEY } from '../bytes.ts'
import { DamagedStoreError } from '../damage.ts'
import { decodeNumber, encodeNumber } from '../disk/layout.ts'
import { FAMILIES } from '../engine.ts'
import { checksum } from './checksum.ts'
import { LayoutError, MAGIC, VERSION } from './data-file.ts'
import { INTERNAL_FAMILY } from './layout.ts'
import { HEADER_BYTES, hasHeader, META_PAGES, NODE_FLAG, PAGE_KIND, PageSet, WORD_BYTES, wordAt } from './page.ts'
import { childSlot, type PageFile, PageSource, type Slot } from './page-source.ts'

/**
 * This internal key holds the transaction that wrote it, and a CRC of the other internal keys (two u64 BE). An older
 * release does not update it, so it counts only if no later transaction has changed those keys.
 */
export const CHECKSUM_KEY = Buffer.from('checksum')

const TREE_BYTES = 8 + 5 * WORD_BYTES
const TREES_AT = HEADER_BYTES + 8 + 2 * WORD_BYTES
const META_BYTES = TREES_AT + 2 * TREE_BYTES + 2 * WORD_BYTES
const PAGE_SIZES = [4_096, 8_192, 16_384, 32_768, 65_536]
const INTEGER_KEYS = 8
const DEPTH_MAX = 32
const PAGES_MAX = 2 ** 32

export interface TreeRecord {
  /** -1 if the tree is empty. */
  root: number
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
  hasUnknownTrees: boolean
  /** Damage that affects no record, but that LMDB itself must not meet. */
  flaw: string | null
}

const EMPTY: TreeRecord = { root: -1, depth: 0, leaves: 0, pages: 0, entries: 0 }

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
export function readMetas(file: PageFile): Meta[] {
  const first = readMeta(file, 0, 0)
  for (const pageBytes of first === null ? PAGE_SIZES : [first.pageBytes]) {
    const second = readMeta(file, 1, pageBytes)
    if (second?.pageBytes !== pageBytes) continue
    return first === null ? [second] : [first, second].sort((a, b) => b.transaction - a.transaction)
  }
  return first === null ? [] : [first]
}

function readMeta(file: PageFile, number: number, at: number): Meta | null {
  const bytes = file.read(at, Buffer.allocUnsafe(META_BYTES))
  const meta = {
    pageBytes: bytes.readUInt32LE(TREES_AT),
    free: treeRecordAt(bytes, TREES_AT),
    main: treeRecordAt(bytes, TREES_AT + TREE_BYTES),
    lastPage: wordAt(bytes, TREES_AT + 2 * TREE_BYTES),
    transaction: wordAt(bytes, TREES_AT + 2 * TREE_BYTES + WORD_BYTES),
  }
  const isValid =
    hasHeader(bytes, number, PAGE_KIND.meta) &&
    bytes.readUInt32LE(HEADER_BYTES) === MAGIC &&
    bytes.readUInt16LE(HEADER_BYTES + 4) === VERSION &&
    bytes.readUInt16LE(TREES_AT + 4) === INTEGER_KEYS &&
    bytes.readUInt16LE(TREES_AT + TREE_BYTES + 4) === 0 &&
    PAGE_SIZES.includes(meta.pageBytes) &&
    meta.lastPage >= META_PAGES - 1 &&
    meta.lastPage < PAGES_MAX
  return isValid ? meta : null
}

function treeRecordAt(bytes: Buffer, at: number): TreeRecord {
  const word = (index: number) => wordAt(bytes, at + 8 + index * WORD_BYTES)
  const leaves = word(1)
  return {
    root: word(4),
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
    hasUnknownTrees: false,
    flaw: null,
  }
  const { rows, written } = readRows(file, state, main)
  if (written !== transaction) throw new LayoutError('the list of trees is damaged')
  for (const [key, value] of rows) {
    if (value.length !== TREE_BYTES) throw new LayoutError('the list of trees is damaged')
    const name = key.toString('latin1', 0, key.at(-1) === 0 ? key.length - 1 : key.length)
    const index = (FAMILIES as readonly string[]).indexOf(name)
    const tree = treeRecordAt(value, 0)
    if (index >= 0) state.trees[index] = tree
    else if (name === INTERNAL_FAMILY) state.internalTree = tree
    else state.hasUnknownTrees = true
    const isEmpty = tree.root === -1
    if (value.readUInt16LE(4) !== 0 || isEmpty !== (tree.depth === 0) || isEmpty !== (tree.entries === 0))
      state.flaw = 'the record of a tree is damaged'
  }
  // An older release has fewer trees and a later one more, but only damage renames one.
  if (state.hasUnknownTrees && [state.internalTree, ...state.trees].includes(EMPTY))
    throw new LayoutError('the name of a tree is damaged')
  readInternal(file, state)
  return state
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

/**
 * Reads all of a tree whose records have no checksums, and throws LayoutError at damage. `written` is the transaction
 * of its root, and `pages` are the pages that it occupies.
 */
export function readRows(
  file: PageFile,
  meta: Meta,
  tree: TreeRecord,
): { rows: [Buffer, Buffer][]; written: number; pages: number[] } {
  const source = new PageSource(file, meta)
  const result = { rows: [] as [Buffer, Buffer][], written: 0, pages: [] as number[] }
  const flags = tree === meta.main ? NODE_FLAG.tree : NODE_FLAG.overflow
  const visit = (slot: Slot): void => {
    const page = slot.depth > 0 ? source.page(slot) : null
    const nodes = page?.soundNodes(flags)
    if (!page || !nodes || (tree !== meta.free && !page.isOrdered(nodes, slot.low, slot.high)))
      throw new LayoutError(`page ${slot.number} is damaged`)
    result.written ||= page.transaction
    result.pages.push(slot.number)
    for (const [index, node] of nodes.entries()) {
      if (!page.isLeaf) {
        visit(childSlot(slot, page, nodes, index))
        continue
      }
      const value = source.stored(page, node)
      if (value === null || (tree === meta.main && page.flagsOf(node) !== flags))
        throw new LayoutError(`page ${slot.number} is damaged`)
      result.rows.push([page.keyOf(node), value])
      if (!page.hasOverflow(node)) continue
      const { first, pages } = page.overflowOf(node)
      for (let each = first; each < first + pages; each++) result.pages.push(each)
    }
  }
  const root = rootSlot(meta, tree)
  if (root !== null) visit(root)
  if (result.rows.length !== tree.entries || (root === null && (tree.root !== -1 || tree.depth !== 0)))
    throw new LayoutError('the record of a tree is damaged')
  return result
}

/** Returns the free pages and their number, or null if their lists are damaged. */
export function readFreePages(file: PageFile, meta: Meta): { pages: PageSet; count: number } | null {
  const free = { pages: PageSet.upTo(meta.lastPage), count: 0 }
  try {
    let previous = -1
    for (const [key, list] of readRows(file, meta, meta.free).rows) {
      if (key.length !== WORD_BYTES || list.length < WORD_BYTES) return null
      const freedBy = wordAt(key, 0)
      const end = (wordAt(list, 0) + 1) * WORD_BYTES
      if (freedBy <= previous || freedBy > meta.transaction || end < WORD_BYTES || end > list.length) return null
      previous = freedBy
      for (let at = WORD_BYTES; at < end; at += WORD_BYTES) {
        const entry = wordAt(list, at)
        if (entry === 0) continue
        if (entry < 0) at += WORD_BYTES
        const first = at + WORD_BYTES <= list.length ? wordAt(list, at) : 0
        const length = Math.max(1, -entry)
        if (first < META_PAGES || first + length - 1 > meta.lastPage) return null
        for (let page = first; page < first + length; page++) if (!free.pages.add(page)) return null
        free.count += length
      }
    }
  } catch (error) {
    if (error instanceof LayoutError) return null
    throw error
  }
  return free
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
