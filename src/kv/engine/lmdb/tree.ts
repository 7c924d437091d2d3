import type { Database } from 'lmdb'
import { compareBytes, FIRST_KEY } from '../bytes.ts'
import type { Span } from '../engine.ts'
import {
  type Allocate,
  addChecksum,
  CHUNK_BYTES,
  decodeNode,
  encodeNode,
  endOf,
  lmdbKeyOf,
  prefixBytes,
  ROOT,
  stripChecksum,
} from './layout.ts'
import type { WriteGuard } from './write-guard.ts'

const SCRATCH_BYTES = 64 * 1024
const CACHED_VIEW_BYTES_MAX = 2_048

/** Returns an allocator whose results share their memory. LMDB copies a key or value before the next is needed. */
function scratch(): Allocate {
  const memory = Buffer.alloc(SCRATCH_BYTES)
  const views = new Array<Buffer | undefined>(CACHED_VIEW_BYTES_MAX + 1)
  return (bytes) => {
    if (bytes <= CACHED_VIEW_BYTES_MAX) return (views[bytes] ??= memory.subarray(0, bytes))
    return bytes <= SCRATCH_BYTES ? memory.subarray(0, bytes) : Buffer.allocUnsafe(bytes)
  }
}

const scratchKey = scratch()
const scratchValue = scratch()

/**
 * Writes one column family in LMDB, with keys of any length. See `layout.ts` for the trie that stores long keys. All
 * methods must be called in an LMDB write transaction.
 */
export class Tree {
  readonly #database: Database<Buffer, Buffer>
  readonly #guard: WriteGuard | null

  /** @param guard null if the tree has no pages that could be damaged */
  constructor(database: Database<Buffer, Buffer>, guard: WriteGuard | null) {
    this.#database = database
    this.#guard = guard
  }

  put(key: Uint8Array, value: Uint8Array, newNode: () => number): void {
    let node = ROOT
    let rest = key
    for (; rest.length >= CHUNK_BYTES; rest = rest.subarray(CHUNK_BYTES)) {
      const link = lmdbKeyOf(node, rest.subarray(0, CHUNK_BYTES))
      const child = this.#follow(link)
      node = child ?? newNode()
      if (child === null) this.#write(link, encodeNode(node))
    }
    this.#write(lmdbKeyOf(node, rest, scratchKey), value)
  }

  delete(key: Uint8Array, node: number = ROOT): void {
    if (key.length < CHUNK_BYTES) return this.remove(lmdbKeyOf(node, key, scratchKey), true)
    const link = lmdbKeyOf(node, key.subarray(0, CHUNK_BYTES))
    const child = this.#follow(link)
    if (child === null) return
    this.delete(key.subarray(CHUNK_BYTES), child)
    this.#prune(link, child)
  }

  /**
   * Deletes about the first `count` keys of a span. Returns how many it deleted, and the key from which the span may have
   * more, or null.
   */
  deleteFirst({ start, end }: Span, count: number): { deleted: number; rest: Uint8Array | null } {
    const budget = { left: count }
    const rest = this.#deleteIn(ROOT, start, end, budget)
    return { deleted: count - budget.left, rest }
  }

  /** Deletes an LMDB key. With `verify`, it first checks that the key is not a damaged form of another. */
  remove(lmdbKey: Buffer, verify: boolean): void {
    this.#guard?.remove(lmdbKey, verify)
    this.#database.removeSync(lmdbKey)
  }

  /** The bounds and the result are relative to the trie node. */
  #deleteIn(node: number, start: Uint8Array, end: Uint8Array | undefined, budget: { left: number }): Uint8Array | null {
    const from = lmdbKeyOf(node, start.subarray(0, CHUNK_BYTES))
    const to = end === undefined ? endOf(node) : lmdbKeyOf(node, end.subarray(0, CHUNK_BYTES + 1))
    const lmdbKeys = this.#list(from, to, budget.left + 2)
    for (const lmdbKey of lmdbKeys) {
      if (budget.left <= 0) {
        this.#guard?.list(lmdbKey, lmdbKey, 0)
        return lmdbKey.subarray(prefixBytes(node))
      }
      if (lmdbKey.length < prefixBytes(node) + CHUNK_BYTES) {
        this.remove(lmdbKey, false)
        budget.left--
        continue
      }
      const chunk = lmdbKey.subarray(prefixBytes(node))
      const below = (bound: Uint8Array | undefined) =>
        bound && compareBytes(bound.subarray(0, CHUNK_BYTES), chunk) === 0 ? bound.subarray(CHUNK_BYTES) : undefined
      const child = this.#follow(lmdbKey)!
      const rest = this.#deleteIn(child, below(start) ?? FIRST_KEY, below(end), budget)
      if (rest !== null) return Buffer.concat([chunk, rest])
      this.#prune(lmdbKey, child)
      budget.left--
    }
    return null
  }

  /** Removes the link to a trie node if that node is empty. */
  #prune(link: Buffer, child: number): void {
    if (this.#list(lmdbKeyOf(child, FIRST_KEY), endOf(child), 1).length === 0) this.remove(link, false)
  }

  #list(start: Buffer, end: Buffer, limit: number): Buffer[] {
    if (compareBytes(start, end) >= 0) return []
    this.#guard?.list(start, end, limit)
    return [...this.#database.getKeys({ start, end, limit })]
  }

  #follow(link: Buffer): number | null {
    this.#guard?.access(link)
    const bytes = this.#database.get(link)
    return bytes === undefined ? null : decodeNode(stripChecksum(link, bytes))
  }

  #write(lmdbKey: Buffer, value: Uint8Array): void {
    this.#guard?.access(lmdbKey)
    this.#database.putSync(lmdbKey, addChecksum(lmdbKey, value, scratchValue))
  }
}
