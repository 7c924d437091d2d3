import { compareBytes } from '../bytes.ts'
import type { Bounds, Cursor } from '../engine.ts'
import { TreeCursor } from './cursor.ts'
import { CHILDREN_MAX, Inner, LEAF_ENTRIES_MAX, Leaf, type Node } from './node.ts'

/**
 * An ordered map of byte strings, as a copy-on-write B+tree.
 *
 * Each node belongs to the generation that created it. A snapshot, which every cursor holds, is just a root. The first
 * write after a snapshot starts a new generation and copies the older nodes on its path. A cursor that is closed before
 * the next write causes no copies.
 *
 * Measured with `bench/micro/engine.ts`: a get takes 0.35 us among a thousand keys. A random get among a million causes
 * about twelve cache misses, or 2.5 us at 200 ns per miss. The overhead is 55 bytes per entry.
 */
export class Tree {
  #root: Node
  #generation = 1
  /**
   * The number of open snapshots of the tree's current state. While there are any, a write must copy the nodes that it
   * changes.
   */
  #pins = 0
  #count = 0
  #bytes = 0

  constructor(from?: Snapshot) {
    this.#root = from?.root ?? Leaf.empty(1)
    this.#count = from?.count ?? 0
    this.#bytes = from?.bytes ?? 0
    if (from !== undefined) this.#generation = from.generation + 1
  }

  get count(): number {
    return this.#count
  }

  /** The total size of the tree's keys and values, in bytes. */
  get bytes(): number {
    return this.#bytes
  }

  get(key: Uint8Array): Uint8Array | undefined {
    let node = this.#root
    while (node instanceof Inner) node = node.children[node.childOf(key)]!
    const found = node.search(key)
    return found < 0 ? node.valueAt(~found) : undefined
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.#beginWrite()
    const root = this.#mutable(this.#root)
    const split = this.#putInto(root, key, value)
    this.#root = split === null ? root : new Inner(this.#generation, [split.key], [root, split.right])
  }

  delete(key: Uint8Array): boolean {
    if (this.get(key) === undefined) return false
    this.#beginWrite()
    const root = this.#mutable(this.#root)
    this.#deleteFrom(root, key)
    this.#root = collapsed(root)
    return true
  }

  /** Deletes all keys in [start, end). Does nothing if `end` is not after `start`. */
  deleteRange(start: Uint8Array, end: Uint8Array): void {
    if (compareBytes(start, end) >= 0) return
    this.#beginWrite()
    const root = this.#mutable(this.#root)
    this.#deleteRangeFrom(root, start, end)
    this.#root = collapsed(root)
  }

  cursor(bounds: Bounds): Cursor {
    const generation = this.#generation
    this.#pins++
    return new TreeCursor(this.#root, bounds, () => {
      if (generation === this.#generation) this.#pins--
    })
  }

  /** Returns an immutable snapshot of the B+tree's current contents. A new tree can be constructed from it. */
  snapshot(): Snapshot {
    this.#pins++
    return { root: this.#root, generation: this.#generation, count: this.#count, bytes: this.#bytes }
  }

  #beginWrite(): void {
    if (this.#pins === 0) return
    this.#generation++
    this.#pins = 0
  }

  #mutable<N extends Node>(node: N): N {
    return node.generation === this.#generation ? node : (node.clone(this.#generation) as N)
  }

  #putInto(node: Node, key: Uint8Array, value: Uint8Array): Split | null {
    if (node instanceof Leaf) return this.#putIntoLeaf(node, key, value)
    const index = node.childOf(key)
    const child = this.#mutable(node.children[index]!)
    node.children[index] = child
    const split = this.#putInto(child, key, value)
    if (split === null) return null
    node.splice({ key: index, child: index + 1 }, 0, split.key, split.right)
    return node.children.length <= CHILDREN_MAX ? null : this.#splitInner(node)
  }

  #putIntoLeaf(leaf: Leaf, key: Uint8Array, value: Uint8Array): Split | null {
    const found = leaf.search(key)
    const sizeBefore = leaf.size()
    if (found < 0) leaf.replace(~found, value)
    else {
      leaf.insert(found, key, value)
      this.#count++
    }
    this.#bytes += leaf.size() - sizeBefore
    if (!leaf.overfull) return null
    // A full B+tree leaf is normally split in half. If the new key is its last, move only that entry to the new leaf.
    // Keys inserted in ascending order then fill each leaf completely.
    const at = found === leaf.count - 1 ? found : leaf.count >>> 1
    const right = Leaf.empty(this.#generation, 64)
    right.take(leaf, at, leaf.count)
    leaf.remove(at, leaf.count)
    return { key: right.keyAt(0).slice(), right }
  }

  #splitInner(node: Inner): Split {
    const at = node.children.length >>> 1
    const keys = node.keys()
    const right = new Inner(this.#generation, keys.slice(at), node.children.splice(at))
    node.setKeys(keys.slice(0, at - 1))
    return { key: keys[at - 1]!, right }
  }

  #deleteFrom(node: Node, key: Uint8Array): void {
    if (node instanceof Leaf) {
      const index = node.lowerBound(key)
      this.#removeEntries(node, index, index + 1)
      return
    }
    const index = node.childOf(key)
    const child = this.#mutable(node.children[index]!)
    node.children[index] = child
    this.#deleteFrom(child, key)
    this.#join(node, index)
  }

  #deleteRangeFrom(node: Node, start: Uint8Array, end: Uint8Array): void {
    if (node instanceof Leaf) {
      this.#removeEntries(node, node.lowerBound(start), node.lowerBound(end))
      return
    }
    const first = node.childOf(start)
    const last = node.childOf(end)
    for (const index of first === last ? [first] : [last, first]) {
      const child = this.#mutable(node.children[index]!)
      node.children[index] = child
      this.#deleteRangeFrom(child, start, end)
    }
    for (let index = first + 1; index < last; index++) this.#subtractTotals(node.children[index]!)
    if (last - first > 1) node.splice({ key: first + 1, child: first + 1 }, last - first - 1)
    if (last > first) this.#join(node, first + 1)
    if (first < node.children.length) this.#join(node, first)
  }

  #removeEntries(leaf: Leaf, from: number, to: number): void {
    if (from === to) return
    const sizeBefore = leaf.size()
    leaf.remove(from, to)
    this.#count -= to - from
    this.#bytes += leaf.size() - sizeBefore
  }

  #subtractTotals(node: Node): void {
    if (node instanceof Leaf) {
      this.#count -= node.count
      this.#bytes -= node.size()
    } else for (const child of node.children) this.#subtractTotals(child)
  }

  /** Removes a B+tree child node that is empty, or merges it with a neighbour if both are small. */
  #join(parent: Inner, index: number): void {
    const child = parent.children[index]!
    const size = sizeOf(child)
    if (size === 0 && parent.children.length > 1) {
      parent.splice({ key: index === 0 ? 0 : index - 1, child: index }, 1)
      return
    }
    if (size > LEAF_ENTRIES_MAX / 4 || parent.children.length === 1) return
    const left = index > 0 ? index - 1 : index
    const first = this.#mutable(parent.children[left]!)
    const second = parent.children[left + 1]!
    if (sizeOf(first) + sizeOf(second) > (LEAF_ENTRIES_MAX * 3) / 4) return
    if (first instanceof Leaf && second instanceof Leaf) {
      if (first.size() + second.size() > 16 * 1024) return
      first.take(second, 0, second.count)
    } else if (first instanceof Inner && second instanceof Inner) {
      const keys = [...first.keys(), parent.keys()[left]!, ...second.keys()]
      first.children.push(...second.children)
      first.setKeys(keys)
    }
    parent.children[left] = first
    parent.splice({ key: left, child: left + 1 }, 1)
  }
}

/** An immutable state of a {@link Tree}. */
export interface Snapshot {
  readonly root: Node
  readonly generation: number
  readonly count: number
  readonly bytes: number
}

interface Split {
  key: Uint8Array
  right: Node
}

function sizeOf(node: Node): number {
  return node instanceof Leaf
    ? node.count
    : node.children.length === 1 && sizeOf(node.children[0]!) === 0
      ? 0
      : node.children.length
}

/** Removes the B+tree's top levels that have only one child, and returns the new root. */
function collapsed(root: Node): Node {
  let node = root
  while (node instanceof Inner && node.children.length === 1) node = node.children[0]!
  return node
}
