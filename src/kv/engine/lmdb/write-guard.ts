/**
 * Checks the pages that a write is about to make LMDB touch. On a damaged page, LMDB could crash, misplace a record, or
 * destroy the evidence that one is missing. This is on the hot path (benchmark: `bench/micro/rocksdb.ts`).
 */
import { compareBytes } from '../bytes.ts'
import { CheckedTree } from './checked-tree.ts'
import type { Leaf, Loss } from './leaf.ts'
import type { PageSource, Slot } from './page-source.ts'

/** LMDB takes records from a leaf's siblings once it is less than a quarter full. */
const REBALANCE_SHARE = 0.25
/** A transaction that checks more pages than this checks some of them again. */
const CACHED_BYTES_MAX = 32 * 1024 * 1024

/** Aborts a write transaction, which can be repeated once the damage is cut out. */
export class WriteObstacle extends Error {
  /** Set if it is enough to delete one LMDB key. */
  readonly record: { family: number; lmdbKey: Buffer; loss: Loss } | null

  constructor(message: string, record: WriteObstacle['record'] = null) {
    super(message)
    this.record = record
  }
}

/** Guards one tree for one transaction. It reads the state from before the transaction. */
export class WriteGuard {
  readonly #family: number
  readonly #tree: CheckedTree
  readonly #rebalanced = new Set<object>()

  constructor(family: number, source: PageSource, root: Slot) {
    this.#family = family
    const refuse = () => {
      throw new WriteObstacle('a page does not fit its parent')
    }
    this.#tree = new CheckedTree(source, root, refuse, CACHED_BYTES_MAX)
  }

  /** Call this before a key is read or written. */
  access(key: Uint8Array): void {
    const leaf = sound(this.#tree.leafAt(key))
    const index = leaf.search(key)
    if (!leaf.hasKey(index, key)) return this.#checkGap(leaf, index)
    this.#checkRemovable(leaf, index)
    this.#checkRecord(leaf, index)
  }

  /** @param verify false if the record's key is known to be meant, whatever its checksum */
  remove(key: Uint8Array, verify: boolean): void {
    const leaf = sound(this.#tree.leafAt(key))
    const index = leaf.search(key)
    const { page, items } = leaf
    if (leaf.hasKey(index, key)) {
      const node = items[index] as number
      this.#checkRemovable(leaf, index)
      if (verify) this.#checkRecord(leaf, index)
      leaf.removedItems++
      leaf.removedBytes += page.endOf(node) - node
    } else this.#checkGap(leaf, index)
    // LMDB's cursor moves on to the next record.
    if (index >= items.length - 1) sound(this.#tree.sibling(leaf, 1))
    const leftBytes = page.bytes.length - page.upper - leaf.removedBytes
    if (leftBytes < REBALANCE_SHARE * page.bytes.length) this.#checkSiblings(leaf)
  }

  /** Call this before the first `count` keys of [start, end) are listed. */
  list(start: Uint8Array, end: Uint8Array, count: number): void {
    let leaf = sound(this.#tree.leafAt(start))
    this.#checkGap(leaf, leaf.search(start))
    for (let left = count; leaf.slot.high !== undefined && compareBytes(leaf.slot.high, end) <= 0;) {
      if (left < 0) return
      leaf = sound(this.#tree.sibling(leaf, 1)!)
      left -= Math.max(0, leaf.items.length - leaf.removedItems)
    }
    this.#checkGap(leaf, leaf.search(end))
  }

  /** Checks the records on both sides of the position before `index`. */
  #checkGap(leaf: Leaf, index: number): void {
    if (index === leaf.checkedGap) return
    const before = index > 0 ? leaf : sound(this.#tree.sibling(leaf, -1))
    if (before !== null) this.#checkRecord(before, (before === leaf ? index : before.items.length) - 1)
    const after = index < leaf.items.length ? leaf : sound(this.#tree.sibling(leaf, 1))
    if (after !== null) this.#checkRecord(after, after === leaf ? index : 0)
    leaf.checkedGap = index
  }

  #checkRecord(leaf: Leaf, index: number): void {
    const item = leaf.items[index]!
    if (leaf.isIntact(item)) return
    const loss = leaf.lossAt(index)
    throw new WriteObstacle(loss.reason, { family: this.#family, lmdbKey: Buffer.from(leaf.keyOf(item)), loss })
  }

  #checkRemovable(leaf: Leaf, index: number): void {
    if (!leaf.canRemove(leaf.items[index] as number))
      throw new WriteObstacle(`a value of page ${leaf.slot.number} is damaged`)
  }

  /** A merge can continue to the next sibling, and up the tree, where LMDB reads the lowest key of each branch. */
  #checkSiblings(leaf: Leaf): void {
    if (this.#rebalanced.has(leaf)) return
    this.#rebalanced.add(leaf)
    const tree = this.#tree
    const branches = tree.branchesAbove(leaf)
    for (const step of [-1, 1] as const) {
      const sibling = sound(tree.sibling(leaf, step))
      if (sibling !== null) sound(tree.sibling(sibling, step))
    }
    for (const branch of branches) {
      if (this.#rebalanced.has(branch)) continue
      this.#rebalanced.add(branch)
      for (const each of [tree.sibling(branch, -1), tree.leafAt(branch.slot.low), tree.sibling(branch, 1)]) sound(each)
    }
  }
}

function sound<Found extends Leaf | null>(leaf: Found): Found {
  if (leaf?.isSound === false) throw new WriteObstacle(`page ${leaf.slot.number} is damaged`)
  return leaf
}
