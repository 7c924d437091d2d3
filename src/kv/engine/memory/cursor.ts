import { assert } from '../../../base/assert.ts'
import { earlierEnd, laterStart } from '../bytes.ts'
import type { Bounds, Cursor } from '../engine.ts'
import { Inner, type Leaf, type Node } from './node.ts'

const NOTHING = new Uint8Array(0)

/** A cursor over one snapshot of a tree. Snapshot nodes are immutable, so it needs no locks or copies. */
export class TreeCursor implements Cursor {
  readonly #root: Node
  readonly #start: Uint8Array | undefined
  readonly #end: Uint8Array | undefined
  #release: (() => void) | null
  /**
   * The cursor's path through the B+tree: the inner nodes from the root down to the current leaf, and the index of the
   * child taken in each.
   */
  readonly #path: Inner[] = []
  readonly #childIndexes: number[] = []
  #leaf: Leaf | null = null
  #index = 0
  /**
   * The exclusive upper bound of the cursor's position in the current B+tree leaf. Entries from this index on are
   * outside the cursor's key range.
   */
  #limit = 0
  #fresh = true

  constructor(root: Node, bounds: Bounds, release: () => void) {
    this.#root = root
    this.#start = bounds.start
    this.#end = bounds.end
    this.#release = release
  }

  get valid(): boolean {
    return this.#leaf !== null
  }

  get key(): Uint8Array {
    return this.#leaf === null ? NOTHING : this.#leaf.keyAt(this.#index)
  }

  get value(): Uint8Array {
    return this.#leaf === null ? NOTHING : this.#leaf.valueAt(this.#index)
  }

  seek(key: Uint8Array): boolean {
    return this.#seekFrom(laterStart(this.#start, key))
  }

  seekBefore(key?: Uint8Array): boolean {
    const end = earlierEnd(this.#end, key)
    this.#descend(end, true)
    const leaf = this.#leaf!
    this.#index = (end === undefined ? leaf.count : leaf.lowerBound(end)) - 1
    if (this.#index < 0 && !this.#climb(-1)) return this.#invalidate()
    if (this.#start !== undefined && this.#leaf!.compareAt(this.#index, this.#start) < 0) return this.#invalidate()
    this.#limitLeaf()
    return true
  }

  next(): boolean {
    if (this.#fresh) return this.#seekFrom(this.#start)
    if (this.#leaf === null) return false
    this.#index++
    return this.#index < this.#limit || this.#enterNext()
  }

  close(): void {
    this.#leaf = null
    this.#fresh = false
    this.#release?.()
    this.#release = null
  }

  #seekFrom(key: Uint8Array | undefined): boolean {
    this.#descend(key, false)
    this.#index = key === undefined ? 0 : this.#leaf!.lowerBound(key)
    this.#limitLeaf()
    return this.#index < this.#limit || this.#enterNext()
  }

  /** Advances the cursor to the next B+tree leaf, unless the end of its key range is in the current leaf. */
  #enterNext(): boolean {
    if (this.#limit < this.#leaf!.count || !this.#climb(1)) return this.#invalidate()
    this.#limitLeaf()
    return this.#limit > 0 || this.#invalidate()
  }

  /** Descends to the leaf for `key`. If `key` is undefined, `last` selects the last or the first leaf. */
  #descend(key: Uint8Array | undefined, last: boolean): void {
    assert(this.#release !== null, 'A cursor was used after it was closed')
    this.#fresh = false
    this.#path.length = 0
    this.#childIndexes.length = 0
    let node = this.#root
    while (node instanceof Inner) {
      const childIndex: number = key !== undefined ? node.childOf(key) : last ? node.children.length - 1 : 0
      this.#path.push(node)
      this.#childIndexes.push(childIndex)
      node = node.children[childIndex]!
    }
    this.#leaf = node
  }

  /**
   * Moves the cursor to the first entry of the next B+tree leaf, or the last entry of the previous one. Returns false
   * if there is no such leaf.
   */
  #climb(step: 1 | -1): boolean {
    let depth = this.#path.length - 1
    while (depth >= 0) {
      const childIndex = this.#childIndexes[depth]! + step
      if (childIndex >= 0 && childIndex < this.#path[depth]!.children.length) break
      depth--
    }
    if (depth < 0) return false
    this.#path.length = depth + 1
    this.#childIndexes.length = depth + 1
    this.#childIndexes[depth]! += step
    let node = this.#path[depth]!.children[this.#childIndexes[depth]!]!
    while (node instanceof Inner) {
      const childIndex: number = step === 1 ? 0 : node.children.length - 1
      this.#path.push(node)
      this.#childIndexes.push(childIndex)
      node = node.children[childIndex]!
    }
    this.#leaf = node
    this.#index = step === 1 ? 0 : node.count - 1
    return node.count > 0
  }

  #limitLeaf(): void {
    const leaf = this.#leaf!
    const end = this.#end
    const open = end === undefined || leaf.count === 0 || leaf.compareAt(leaf.count - 1, end) < 0
    this.#limit = open ? leaf.count : leaf.lowerBound(end)
  }

  #invalidate(): boolean {
    this.#leaf = null
    return false
  }
}
