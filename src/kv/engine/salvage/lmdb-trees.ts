import { KEY_SPACE_NAMES } from '../../../base/key-spaces.ts'
import { within } from '../bytes.ts'
import { decodeNumber, LAST_BATCH_KEY } from '../disk/layout.ts'
import { type Bounds, FAMILIES } from '../engine.ts'
import { INTERNAL_FAMILY } from '../lmdb/layout.ts'
import type { LmdbFile, Page, TreeRoot } from './lmdb-file.ts'
import type { Row } from './scratch.ts'

const DEPTH_MAX = 32
const NAMES: readonly string[] = [INTERNAL_FAMILY, ...FAMILIES]
const REQUIRED_NAMES = NAMES.slice(0, -KEY_SPACE_NAMES.length)

/** A page at which a walk ends: a leaf, or a page that is not what its parent expects. */
export interface WalkedPage {
  page: Page
  bounds: Bounds
  /** False if the page is free or was written after its parent, so that it may belong to another tree. */
  belongs: boolean
}

/** The trees of the latest transaction that can be found. */
export class LmdbTrees {
  readonly roots: ReadonlyMap<string, TreeRoot>
  readonly transaction: number
  /** The engine's internal keys, or null if some are unreadable. */
  readonly internal: Row[] | null
  /** Whether these trees hold every durable batch. */
  readonly isCurrent: boolean
  /** One byte per page, which is 1 if the page is free. Null if that is unknown. */
  readonly free: Uint8Array | null = null
  readonly #file: LmdbFile

  /** @param durable the number of the last durable batch, if it is known */
  constructor(file: LmdbFile, durable: number | null, damaged: (problem: string) => void) {
    this.#file = file
    const metas = [0, 1].flatMap((number) => file.meta(number) ?? [])
    if (metas.length < 2) damaged('has a damaged meta page')
    const isDurable = (page: Page | null): boolean => {
      const number = this.#internalOf(page)?.find(({ key }) => key.equals(LAST_BATCH_KEY))?.value
      return number?.length === 8 && decodeNumber(number) >= (durable ?? Number.POSITIVE_INFINITY)
    }
    const named = this.#latestOf(metas.map(({ main }) => main.root))
    // A search can find a transaction that was never committed, so it is the second choice.
    const main = isDurable(named) ? named : this.#latestOf(new Uint8Array(file.pages).keys())
    const meta = metas.find((each) => each.main.root === main?.number)
    if (meta === undefined) damaged('has lost the root of its last transaction')
    this.roots = (main && file.treesIn(main)) ?? new Map()
    this.transaction = main?.transaction ?? 0
    this.internal = this.#internalOf(main)
    this.isCurrent = isDurable(main)
    this.free = meta === undefined ? null : this.#freePages(meta.free)
  }

  /** Yields the leaves of a tree in key order. */
  *walk({ root }: TreeRoot, transaction = this.transaction): Generator<WalkedPage> {
    if (root !== -1) yield* this.#below(root, {}, transaction, [])
  }

  *#below(number: number, bounds: Bounds, transaction: number, path: readonly number[]): Generator<WalkedPage> {
    const file = this.#file
    const page = file.page(number)
    const belongs = (page.kind === null || page.transaction <= transaction) && !this.free?.[number]
    const isBranch =
      belongs && page.kind === 'branch' && page.isWhole && path.length < DEPTH_MAX && !path.includes(number)
    const keys = isBranch ? page.nodes.slice(1).map((node) => file.keyOf(page, node)) : []
    if (!isBranch || keys.some((key, at) => !within(key, { start: keys[at - 1] ?? bounds.start, end: bounds.end }))) {
      yield { page, bounds, belongs }
      return
    }
    for (const [at, node] of page.nodes.entries()) {
      const own = { start: keys[at - 1] ?? bounds.start, end: keys[at] ?? bounds.end }
      yield* this.#below(file.childOf(page, node), own, page.transaction, [...path, number])
    }
  }

  /** Returns the newest of these pages that lists the engine's trees. */
  #latestOf(numbers: Iterable<number>): Page | null {
    let latest: Page | null = null
    for (const number of numbers) {
      const page = this.#file.page(number)
      const names = [...(this.#file.treesIn(page)?.keys() ?? [])]
      const isList = names.every((name) => NAMES.includes(name)) && REQUIRED_NAMES.every((name) => names.includes(name))
      if (isList && page.transaction > (latest?.transaction ?? 0)) latest = page
    }
    return latest
  }

  #internalOf(main: Page | null): Row[] | null {
    return main && this.#rowsOf(this.#file.treesIn(main)!.get(INTERNAL_FAMILY)!, main.transaction)
  }

  /** Reads a small tree that has no checksums. Returns null if any part is unreadable. */
  #rowsOf(tree: TreeRoot, transaction: number): Row[] | null {
    const rows: (Row | null)[] = []
    for (const { page, belongs } of this.walk(tree, transaction)) {
      if (!belongs || page.kind !== 'leaf' || !page.isWhole || rows.length > tree.entries) return null
      rows.push(...page.nodes.map((node) => this.#file.rowOf(page, node)))
    }
    return rows.length === tree.entries && rows.every((row) => row !== null) ? rows : null
  }

  /** `DataFile.freePages` describes the values. */
  #freePages(tree: TreeRoot): Uint8Array | null {
    const file = this.#file
    const rows = this.#rowsOf(tree, this.transaction)
    const free = new Uint8Array(file.pages)
    for (const { value } of rows ?? []) {
      const count = file.word(value, 0)
      if (!(count >= 0) || Number.isNaN(file.word(value, count))) return null
      for (let index = 1; index <= count; index++) {
        const entry = file.word(value, index)
        const [first, length] = entry >= 0 ? [entry, 1] : [file.word(value, ++index), -entry]
        if (first > 0) free.fill(1, first, first + length)
      }
    }
    return rows && free
  }
}
