/** The traversal of LMDB's B+trees. Its users differ only in what they accept as a page. */
import { LayoutError, type Page } from './page.ts'
import type { Slot } from './page-source.ts'

/** A branch or leaf whose structure is intact. */
export class SoundPage {
  readonly page: Page
  readonly slot: Slot
  readonly nodes: readonly number[]

  private constructor(page: Page, slot: Slot, nodes: readonly number[]) {
    this.page = page
    this.slot = slot
    this.nodes = nodes
  }

  /**
   * Returns null unless the nodes fill the page and their keys ascend within the slot.
   * @param flags the flags that the nodes of a leaf may have
   * @param hasByteOrder false for the tree of free pages, whose keys are words
   */
  static of(page: Page | null, slot: Slot, flags = 0, hasByteOrder = true): SoundPage | null {
    const nodes = page?.soundNodes(flags)
    if (!page || !nodes || (hasByteOrder && !page.isOrdered(nodes, slot.low, slot.high))) return null
    return new SoundPage(page, slot, nodes)
  }

  /** Returns the index of a branch's child for `key`, or for the keys just before it. */
  search(key: Uint8Array, before: boolean): number {
    let low = 1
    let high = this.nodes.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.page.compare(this.nodes[middle]!, key) < (before ? 0 : 1)) low = middle + 1
      else high = middle
    }
    return low - 1
  }

  childSlot(index: number): Slot {
    const { page, slot, nodes } = this
    return {
      number: page.childOf(nodes[index]!),
      depth: slot.depth - 1,
      transaction: page.transaction,
      low: index === 0 ? slot.low : page.keyOf(nodes[index]!),
      high: index === nodes.length - 1 ? slot.high : page.keyOf(nodes[index + 1]!),
    }
  }
}

/**
 * Yields what `load` returns for each page of a tree, in key order and with a branch before its children. It descends
 * only where that is a {@link SoundPage}.
 * @param from skips the pages that have only lower keys
 */
export function* walk<Found>(slot: Slot | null, load: (slot: Slot) => Found, from?: Uint8Array): Generator<Found> {
  if (slot === null) return
  const found = load(slot)
  yield found
  if (!(found instanceof SoundPage) || found.page.isLeaf) return
  for (let index = from === undefined ? 0 : found.search(from, false); index < found.nodes.length; index++)
    yield* walk(found.childSlot(index), load, from)
}

export function throwDamaged({ number }: Slot): never {
  throw new LayoutError(`page ${number} is damaged`)
}
