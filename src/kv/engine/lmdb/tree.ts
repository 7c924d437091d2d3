import type { Database as LmdbDatabase, RangeOptions, Transaction } from 'lmdb'
import { CHUNK_BYTES, decodeNode, encodeNode, endOf, placeOf, prefixBytes, ROOT, seal, unseal } from './layout.ts'

type Database = LmdbDatabase<Buffer, Buffer>
/** The LMDB transaction to read in. Undefined selects the current write transaction, or else the latest state. */
type State = Transaction | undefined

interface Bounds {
  start?: Uint8Array | undefined
  end?: Uint8Array | undefined
}

/** The chunk of a long key that leads from a tree node to its child node. */
interface Link {
  node: number
  chunk: Uint8Array
}

/** A key within one tree node. `child` is the node that holds the rest of a long key, or null for a complete key. */
interface NodeKey {
  key: Uint8Array
  child: number | null
}

/** An open LMDB iterator over one tree node, whose keys all continue `prefix`. */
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

  get(key: Uint8Array, state?: State): Uint8Array | undefined {
    const path = this.#follow(key, state)
    return path.rest.length < CHUNK_BYTES ? this.#read(placeOf(path.node, path.rest), state) : undefined
  }

  /** Must be called in a write transaction. */
  put(key: Uint8Array, value: Uint8Array, newNode: () => number): void {
    let { node, rest } = this.#follow(key, undefined)
    while (rest.length >= CHUNK_BYTES) {
      const next = newNode()
      this.#write(placeOf(node, rest.subarray(0, CHUNK_BYTES)), encodeNode(next))
      node = next
      rest = rest.subarray(CHUNK_BYTES)
    }
    this.#write(placeOf(node, rest), value)
  }

  /** Must be called in a write transaction. */
  delete(key: Uint8Array): void {
    const { node, rest, steps } = this.#follow(key, undefined)
    if (rest.length >= CHUNK_BYTES) return
    this.#database.removeSync(placeOf(node, rest))
    // Remove the links to nodes that have become empty.
    let empty = node
    for (const step of steps.reverse()) {
      if (this.#hasKeys(empty)) return
      this.#database.removeSync(placeOf(step.node, step.chunk))
      empty = step.node
    }
  }

  /**
   * Returns an iterator over the keys within `bounds`. The caller must close it.
   * @param [options] with `values: false`, all values are empty
   */
  walk(bounds: Bounds, { state, values = true }: { state?: State; values?: boolean } = {}): Walk {
    return new Walk(this, this.#database, { bounds, state, values })
  }

  /** Returns the last key before `key`, or the very last key if `key` is undefined. */
  lastBefore(key: Uint8Array | undefined, state: State): Uint8Array | null {
    if (key === undefined) return this.#lastOf(ROOT, NOTHING, state)
    const { node, rest, steps } = this.#follow(key, state)
    const levels = [...steps, { node, chunk: rest.subarray(0, CHUNK_BYTES) }]
    for (let depth = levels.length - 1; depth >= 0; depth--) {
      const { node: at, chunk } = levels[depth]!
      const row = this.#backward(at, { start: placeOf(at, chunk), exclusiveStart: true }, state)
      const prefix = key.subarray(0, depth * CHUNK_BYTES)
      if (row !== null) return this.#lastBelow(row, prefix, state)
    }
    return null
  }

  /**
   * Returns the child node that the first chunk of `rest` links to, or null.
   * @param rest at least CHUNK_BYTES long
   */
  child(node: number, rest: Uint8Array, state: State): number | null {
    const bytes = this.#read(placeOf(node, rest.subarray(0, CHUNK_BYTES)), state)
    return bytes === undefined ? null : decodeNode(bytes)
  }

  /** Follows the links along `key` as far as they exist. */
  #follow(key: Uint8Array, state: State): { node: number; rest: Uint8Array; steps: Link[] } {
    let node = ROOT
    let rest = key
    const steps: Link[] = []
    while (rest.length >= CHUNK_BYTES) {
      const child = this.child(node, rest, state)
      if (child === null) break
      steps.push({ node, chunk: rest.subarray(0, CHUNK_BYTES) })
      node = child
      rest = rest.subarray(CHUNK_BYTES)
    }
    return { node, rest, steps }
  }

  #lastOf(node: number, prefix: Uint8Array, state: State): Uint8Array | null {
    const row = this.#backward(node, { start: endOf(node), exclusiveStart: true }, state)
    return row === null ? null : this.#lastBelow(row, prefix, state)
  }

  #lastBelow({ key, child }: NodeKey, prefix: Uint8Array, state: State): Uint8Array | null {
    const whole = prefix.length === 0 ? key : Buffer.concat([prefix, key])
    return child === null ? whole : this.#lastOf(child, whole, state)
  }

  /** Returns a node's last key before the LMDB key `from.start`. */
  #backward(node: number, from: RangeOptions, state: State): NodeKey | null {
    const first = placeOf(node, NOTHING)
    const options = { reverse: true, limit: 1, ...from, ...optionsOf(state) }
    for (const place of this.#database.getKeys(options)) {
      if (place.length < first.length || first.compare(place, 0, first.length) !== 0) return null
      const key = place.subarray(first.length)
      return { key, child: key.length < CHUNK_BYTES ? null : this.child(node, key, state) }
    }
    return null
  }

  #hasKeys(node: number): boolean {
    for (const _ of this.#database.getKeys({ start: placeOf(node, NOTHING), end: endOf(node), limit: 1 })) return true
    return false
  }

  #read(place: Buffer, state: State): Uint8Array | undefined {
    const bytes = this.#database.get(place, optionsOf(state))
    return bytes === undefined ? undefined : unseal(place, bytes)
  }

  #write(place: Buffer, value: Uint8Array): void {
    this.#database.putSync(place, seal(place, value))
  }
}

/** Iterates over the keys of a tree in order, within one transaction. */
export class Walk {
  readonly #tree: Tree
  readonly #database: Database
  readonly #bounds: Bounds
  readonly #state: State
  readonly #values: boolean
  readonly #frames: Frame[] = []

  constructor(
    tree: Tree,
    database: Database,
    { bounds, state, values }: { bounds: Bounds; state: State; values: boolean },
  ) {
    this.#tree = tree
    this.#database = database
    this.#bounds = bounds
    this.#state = state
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
      const place = row instanceof Uint8Array ? row : row.key
      const part = place.subarray(prefixBytes(frame.node))
      const key = frame.prefix.length === 0 ? part : Buffer.concat([frame.prefix, part])
      if (this.#bounds.end !== undefined && Buffer.compare(key, this.#bounds.end) >= 0) break
      if (part.length === CHUNK_BYTES) {
        this.#open(this.#tree.child(frame.node, part, this.#state)!, key, NOTHING, false)
      } else return { key, value: row instanceof Uint8Array ? NOTHING : unseal(place, row.value) }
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
      const child = this.#tree.child(node, rest, this.#state)
      const prefix = start.subarray(0, start.length - rest.length)
      this.#open(node, prefix, rest.subarray(0, CHUNK_BYTES), child !== null)
      if (child === null) return
      node = child
      rest = rest.subarray(CHUNK_BYTES)
    }
    this.#open(node, start.subarray(0, start.length - rest.length), rest, false)
  }

  /** @param prefix of all keys in the node */
  #open(node: number, prefix: Uint8Array, from: Uint8Array, exclusiveStart: boolean): void {
    const { end } = this.#bounds
    const isCut = node !== ROOT || end === undefined || end.length >= CHUNK_BYTES
    const range = {
      start: placeOf(node, from),
      end: isCut ? endOf(node) : placeOf(ROOT, end),
      exclusiveStart,
      ...optionsOf(this.#state),
    }
    const rows = this.#values ? this.#database.getRange(range) : this.#database.getKeys(range)
    this.#frames.push({ rows: rows[Symbol.iterator](), node, prefix })
  }
}

function optionsOf(state: State): { transaction?: Transaction } {
  return state === undefined ? {} : { transaction: state }
}
