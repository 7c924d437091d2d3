import type { Database as LmdbDatabase, RangeOptions, Transaction } from 'lmdb'
import type { Bounds } from '../engine.ts'
import {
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

type Database = LmdbDatabase<Buffer, Buffer>
/**
 * The LMDB transaction to read in. If undefined, reads use the current write transaction if there is one, and the
 * latest committed state otherwise.
 */
type ReadTransaction = Transaction | undefined

/**
 * An edge of the trie that stores keys too long for LMDB. `chunk` is the part of the key that leads from `node` to a
 * child.
 */
interface Link {
  node: number
  chunk: Uint8Array
}

/**
 * An entry in a node of the trie that stores keys too long for LMDB. `child` is the node with the rest of the key, or
 * null if the key ends here.
 */
interface NodeKey {
  key: Uint8Array
  child: number | null
}

/**
 * An open LMDB iterator over one node of the trie that stores long keys. `prefix` is the part of the key that leads to
 * that node.
 */
interface Frame {
  rows: Iterator<Buffer | { key: Buffer; value: Buffer }>
  node: number
  prefix: Uint8Array
}

const NOTHING = new Uint8Array(0)

/** One column family in LMDB, with keys of any length. See `layout.ts` for the encoding. */
export class Tree {
  readonly #database: Database

  constructor(database: Database) {
    this.#database = database
  }

  get(key: Uint8Array, transaction?: ReadTransaction): Uint8Array | undefined {
    const path = this.#follow(key, transaction)
    return path.rest.length < CHUNK_BYTES ? this.#read(lmdbKeyOf(path.node, path.rest), transaction) : undefined
  }

  /** Stores a key and its value. Must be called in an LMDB write transaction. */
  put(key: Uint8Array, value: Uint8Array, newNode: () => number): void {
    let { node, rest } = this.#follow(key, undefined)
    while (rest.length >= CHUNK_BYTES) {
      const next = newNode()
      this.#write(lmdbKeyOf(node, rest.subarray(0, CHUNK_BYTES)), encodeNode(next))
      node = next
      rest = rest.subarray(CHUNK_BYTES)
    }
    this.#write(lmdbKeyOf(node, rest), value)
  }

  /** Deletes a key. Must be called in an LMDB write transaction. */
  delete(key: Uint8Array): void {
    const { node, rest, steps } = this.#follow(key, undefined)
    if (rest.length >= CHUNK_BYTES) return
    this.#database.removeSync(lmdbKeyOf(node, rest))
    // Remove the links to tree nodes that the deletion has left empty.
    let empty = node
    for (const step of steps.reverse()) {
      if (this.#hasKeys(empty)) return
      this.#database.removeSync(lmdbKeyOf(step.node, step.chunk))
      empty = step.node
    }
  }

  /**
   * Returns an iterator over the keys within `bounds`. The caller must close it. With `values: false`, all values are
   * empty.
   */
  walk(bounds: Bounds, { transaction, values = true }: { transaction?: ReadTransaction; values?: boolean } = {}): Walk {
    return new Walk(this, this.#database, { bounds, transaction, values })
  }

  /** Returns the last key before `key`, or the very last key if `key` is undefined. */
  lastBefore(key: Uint8Array | undefined, transaction: ReadTransaction): Uint8Array | null {
    if (key === undefined) return this.#lastOf(ROOT, NOTHING, transaction)
    const { node, rest, steps } = this.#follow(key, transaction)
    const levels = [...steps, { node, chunk: rest.subarray(0, CHUNK_BYTES) }]
    for (let depth = levels.length - 1; depth >= 0; depth--) {
      const { node: at, chunk } = levels[depth]!
      const row = this.#backward(at, { start: lmdbKeyOf(at, chunk), exclusiveStart: true }, transaction)
      const prefix = key.subarray(0, depth * CHUNK_BYTES)
      if (row !== null) return this.#lastBelow(row, prefix, transaction)
    }
    return null
  }

  /**
   * Returns the child tree node that holds the continuation of a long key, or null if there is none.
   * @param rest the unconsumed part of the key, at least CHUNK_BYTES long
   */
  child(node: number, rest: Uint8Array, transaction: ReadTransaction): number | null {
    const bytes = this.#read(lmdbKeyOf(node, rest.subarray(0, CHUNK_BYTES)), transaction)
    return bytes === undefined ? null : decodeNode(bytes)
  }

  /**
   * Keys too long for LMDB are split into chunks and stored as a trie. Follows `key` down that trie as far as nodes
   * exist.
   */
  #follow(key: Uint8Array, transaction: ReadTransaction): { node: number; rest: Uint8Array; steps: Link[] } {
    let node = ROOT
    let rest = key
    const steps: Link[] = []
    while (rest.length >= CHUNK_BYTES) {
      const child = this.child(node, rest, transaction)
      if (child === null) break
      steps.push({ node, chunk: rest.subarray(0, CHUNK_BYTES) })
      node = child
      rest = rest.subarray(CHUNK_BYTES)
    }
    return { node, rest, steps }
  }

  #lastOf(node: number, prefix: Uint8Array, transaction: ReadTransaction): Uint8Array | null {
    const row = this.#backward(node, { start: endOf(node), exclusiveStart: true }, transaction)
    return row === null ? null : this.#lastBelow(row, prefix, transaction)
  }

  #lastBelow({ key, child }: NodeKey, prefix: Uint8Array, transaction: ReadTransaction): Uint8Array | null {
    const whole = prefix.length === 0 ? key : Buffer.concat([prefix, key])
    return child === null ? whole : this.#lastOf(child, whole, transaction)
  }

  /**
   * Searches one node of the trie that stores long keys, backwards from `from.start`. Returns the first key found, or
   * null if there is none.
   */
  #backward(node: number, from: RangeOptions, transaction: ReadTransaction): NodeKey | null {
    const first = lmdbKeyOf(node, NOTHING)
    const options = { reverse: true, limit: 1, ...from, ...optionsOf(transaction) }
    for (const lmdbKey of this.#database.getKeys(options)) {
      if (lmdbKey.length < first.length || first.compare(lmdbKey, 0, first.length) !== 0) return null
      const key = lmdbKey.subarray(first.length)
      return { key, child: key.length < CHUNK_BYTES ? null : this.child(node, key, transaction) }
    }
    return null
  }

  #hasKeys(node: number): boolean {
    for (const _ of this.#database.getKeys({ start: lmdbKeyOf(node, NOTHING), end: endOf(node), limit: 1 })) return true
    return false
  }

  #read(lmdbKey: Buffer, transaction: ReadTransaction): Uint8Array | undefined {
    const bytes = this.#database.get(lmdbKey, optionsOf(transaction))
    return bytes === undefined ? undefined : stripChecksum(lmdbKey, bytes)
  }

  #write(lmdbKey: Buffer, value: Uint8Array): void {
    this.#database.putSync(lmdbKey, addChecksum(lmdbKey, value))
  }
}

/**
 * Iterates over the stored keys in order, within one LMDB transaction. Long keys are stored in chunks, as a tree, and
 * are reassembled here.
 */
export class Walk {
  readonly #tree: Tree
  readonly #database: Database
  readonly #bounds: Bounds
  readonly #transaction: ReadTransaction
  readonly #values: boolean
  readonly #frames: Frame[] = []

  constructor(
    tree: Tree,
    database: Database,
    { bounds, transaction, values }: { bounds: Bounds; transaction: ReadTransaction; values: boolean },
  ) {
    this.#tree = tree
    this.#database = database
    this.#bounds = bounds
    this.#transaction = transaction
    this.#values = values
    this.#begin(bounds.start ?? NOTHING)
  }

  next(): { key: Uint8Array; value: Uint8Array } | null {
    for (let frame = this.#frames.at(-1); frame !== undefined; frame = this.#frames.at(-1)) {
      const { done, value: row } = frame.rows.next()
      if (done === true) {
        this.#frames.pop()
        continue
      }
      const lmdbKey = row instanceof Uint8Array ? row : row.key
      const part = lmdbKey.subarray(prefixBytes(frame.node))
      const key = frame.prefix.length === 0 ? part : Buffer.concat([frame.prefix, part])
      if (this.#bounds.end !== undefined && Buffer.compare(key, this.#bounds.end) >= 0) break
      if (part.length === CHUNK_BYTES) {
        this.#open(this.#tree.child(frame.node, part, this.#transaction)!, key, NOTHING, false)
      } else return { key, value: row instanceof Uint8Array ? NOTHING : stripChecksum(lmdbKey, row.value) }
    }
    this.close()
    return null
  }

  /** Closes the LMDB iterators. */
  close(): void {
    for (const { rows } of this.#frames.splice(0)) rows.return?.()
  }

  #begin(start: Uint8Array): void {
    let node = ROOT
    let rest = start
    while (rest.length >= CHUNK_BYTES) {
      const child = this.#tree.child(node, rest, this.#transaction)
      const prefix = start.subarray(0, start.length - rest.length)
      this.#open(node, prefix, rest.subarray(0, CHUNK_BYTES), child !== null)
      if (child === null) return
      node = child
      rest = rest.subarray(CHUNK_BYTES)
    }
    this.#open(node, start.subarray(0, start.length - rest.length), rest, false)
  }

  /** Opens an LMDB iterator over one tree node. `prefix` holds the leading bytes that all keys of that node share. */
  #open(node: number, prefix: Uint8Array, from: Uint8Array, exclusiveStart: boolean): void {
    const { end } = this.#bounds
    const endsWithNode = node !== ROOT || end === undefined || end.length >= CHUNK_BYTES
    const range = {
      start: lmdbKeyOf(node, from),
      end: endsWithNode ? endOf(node) : lmdbKeyOf(ROOT, end),
      exclusiveStart,
      ...optionsOf(this.#transaction),
    }
    const rows = this.#values ? this.#database.getRange(range) : this.#database.getKeys(range)
    this.#frames.push({ rows: rows[Symbol.iterator](), node, prefix })
  }
}

function optionsOf(transaction: ReadTransaction): { transaction?: Transaction } {
  return transaction === undefined ? {} : { transaction: transaction }
}
