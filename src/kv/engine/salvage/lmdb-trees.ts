import { LAZY_KEY_SPACE_NAMES } from '../../key-spaces.ts'
import { FIRST_KEY } from '../bytes.ts'
import { decodeNumber, LAST_BATCH_KEY } from '../disk/layout.ts'
import { FAMILIES } from '../engine.ts'
import { INTERNAL_FAMILY } from '../lmdb/layout.ts'
import { NODE_FLAG, PAGE_KIND, type Page, type PageSet, unlessDamaged } from '../lmdb/page.ts'
import type { PageSource, Slot } from '../lmdb/page-source.ts'
import {
  DEPTH_MAX,
  EMPTY,
  type Meta,
  readFreePages,
  readMetas,
  readRows,
  readTrees,
  type TreeRecord,
} from '../lmdb/state.ts'
import { SoundPage, walk } from '../lmdb/walk.ts'

const NAMES: readonly string[] = [INTERNAL_FAMILY, ...FAMILIES]
const REQUIRED_NAMES = NAMES.slice(0, -LAZY_KEY_SPACE_NAMES.length)

/** A page at which a walk ends: a leaf, or a page that is not what its parent expects. */
export interface WalkedPage {
  slot: Slot
  /** Null if the page does not exist, is free or was written after its parent, so that it may belong to another tree. */
  page: Page | null
}

/** A page that lists the engine's trees, with the meta page that would name it. */
interface TreeList {
  meta: Meta
  roots: Map<string, TreeRecord>
}

/** The trees of the latest transaction that can be found. */
export class LmdbTrees {
  readonly roots: ReadonlyMap<string, TreeRecord>
  readonly transaction: number
  /** The engine's internal keys, or null if some are unreadable. */
  readonly internal: [key: Buffer, value: Buffer][] | null
  /** Whether these trees hold every durable batch. */
  readonly isCurrent: boolean
  /** Null if the free pages are unknown. */
  readonly free: PageSet | null
  readonly #source: PageSource

  /** @param durable the number of the last durable batch, if it is known */
  constructor(source: PageSource, durable: number | null, damaged: (problem: string) => void) {
    this.#source = source
    const metas = readMetas(source.file)
    if (metas.length < 2) damaged('has a damaged meta page')
    const isDurable = (list: TreeList | null): boolean => {
      const number = this.#internalOf(list)?.find(([key]) => key.equals(LAST_BATCH_KEY))?.[1]
      return number?.length === 8 && decodeNumber(number) >= (durable ?? Number.POSITIVE_INFINITY)
    }
    const named = this.#latestOf(metas.map(({ main }) => main.root))
    // A search can find a transaction that was never committed, so it is the second choice.
    const list = isDurable(named) ? named : this.#latestOf(new Uint8Array(source.lastPage + 1).keys())
    const meta = metas.find(({ main }) => main.root === list?.meta.main.root)
    if (meta === undefined) damaged('has lost the root of its last transaction')
    this.roots = list?.roots ?? new Map()
    this.transaction = list?.meta.transaction ?? 0
    this.internal = this.#internalOf(list)
    this.isCurrent = isDurable(list)
    this.free = (meta && readFreePages(source.file, { ...meta, transaction: this.transaction })?.pages) ?? null
  }

  /** Yields the leaves of a tree in key order. The pages' headers decide its depth, because the recorded one may be wrong. */
  *leaves(root: number): Generator<WalkedPage> {
    const slot = { number: root, depth: DEPTH_MAX, transaction: this.transaction, low: FIRST_KEY, high: undefined }
    for (const found of walk(root === -1 ? null : slot, (each) => this.#load(each)))
      if (!(found instanceof SoundPage)) yield found
  }

  #load(slot: Slot): SoundPage | WalkedPage {
    const { number } = slot
    if (!this.#source.exists(number) || this.free?.has(number)) return { slot, page: null }
    const page = this.#source.read(number)
    const isBranch = page.hasHeader(number, PAGE_KIND.branch)
    if ((isBranch || page.hasHeader(number, PAGE_KIND.leaf)) && page.transaction > slot.transaction)
      return { slot, page: null }
    return (isBranch ? SoundPage.of(this.#source.page(slot), slot) : null) ?? { slot, page }
  }

  /** Returns the newest of these pages that lists the engine's trees. */
  #latestOf(numbers: Iterable<number>): TreeList | null {
    const { file, pageBytes, lastPage } = this.#source
    let latest: TreeList | null = null
    for (const root of numbers) {
      const page = this.#source.exists(root) ? this.#source.read(root) : null
      const nodes = page?.hasHeader(root, PAGE_KIND.leaf) && page.soundNodes(NODE_FLAG.tree)
      if (!page || !nodes || page.flagsOf(nodes[0]!) === 0 || page.transaction <= (latest?.meta.transaction ?? 0))
        continue
      const main = { ...EMPTY, root, depth: 1, entries: nodes.length }
      const meta: Meta = { pageBytes, lastPage, transaction: page.transaction, free: EMPTY, main }
      const roots = unlessDamaged(() => readTrees(file, meta))
      if (roots === null || [...roots.keys()].some((name) => !NAMES.includes(name))) continue
      if (REQUIRED_NAMES.every((name) => roots.has(name))) latest = { meta, roots }
    }
    return latest
  }

  #internalOf(list: TreeList | null): [Buffer, Buffer][] | null {
    if (list === null) return null
    const source = this.#source
    const tree = list.roots.get(INTERNAL_FAMILY)!
    const isLeaf = source.exists(tree.root) && source.read(tree.root).hasHeader(tree.root, PAGE_KIND.leaf)
    return unlessDamaged(() => readRows(source.file, list.meta, isLeaf ? { ...tree, depth: 1 } : tree).rows)
  }
}
