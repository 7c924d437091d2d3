import { statfsSync } from 'node:fs'
import { diskSpace } from '../disk/disk-space.ts'
import {
  BATCH_HEADER_BYTES,
  DELETE,
  decodeNumber,
  encodeNumber,
  LAST_BATCH_KEY,
  PUT,
  viewOf,
  type Write,
  writesOf,
} from '../disk/layout.ts'
import type { BatchWriter } from '../disk/storage-worker.ts'
import type { Environment } from './environment.ts'
import { NODE_KEY } from './layout.ts'
import { readPages } from './pages.ts'
import { SizeMarker } from './size-marker.ts'
import type { Tree } from './tree.ts'

/** The number of keys that a deleteRange collects and deletes per step. */
const DELETES_PER_STEP = 1_000
const MIB = 1024 * 1024

/**
 * Writes groups of batches to LMDB. Each group is one transaction, which is durable on commit. That includes a
 * deleteRange of any size, whose keys are deleted one by one.
 */
export class LmdbBatchWriter implements BatchWriter {
  readonly #environment: Environment['environment']
  readonly #internal: Environment['internal']
  readonly #databases: Environment['databases']
  readonly #trees: readonly Tree[]
  readonly #path: string
  readonly #length: SizeMarker
  #nextNode: number
  syncs = 0

  constructor(path: string, { environment, internal, databases, trees }: Environment) {
    this.#path = path
    this.#length = new SizeMarker(path)
    this.#environment = environment
    this.#internal = internal
    this.#databases = databases
    this.#trees = trees
    // Keys that exceed LMDB's length limit are stored in a tree whose nodes are numbered. Load the next unused node
    // number. It is at least 1, because 0 is the root.
    this.#nextNode = Math.max(1, decodeNumber(this.getInternal(NODE_KEY)))
  }

  getInternal(key: Uint8Array): Uint8Array | undefined {
    return this.#internal.get(Buffer.from(key))
  }

  putInternal(key: Uint8Array, value: Uint8Array): void {
    this.#commit(() => this.#putInternal(key, value))
  }

  /** Does nothing: a crash cannot leave an LMDB write half done, because its transactions are atomic. */
  resume(): void {}

  /** LMDB needs no separate sync, because every commit is durable. */
  sync(): void {}

  close(): void {
    this.#length.close()
    void this.#environment.close()
  }

  /**
   * Writes a group of batches in one LMDB transaction, and blocks until it is durable.
   * @param first the sequence number of the group's first batch
   */
  writeGroup(group: Uint8Array, first: number): void {
    if (!this.#hasSpace(group.length)) throw new Error('no space left on device')
    const view = viewOf(group)
    this.#commit(() => {
      const node = this.#nextNode
      let number = first
      for (let at = 0; at < group.length; number++) {
        const end = at + view.getUint32(at, true)
        for (const write of writesOf(group, at + BATCH_HEADER_BYTES, end)) this.#apply(write)
        at = end
      }
      if (this.#nextNode !== node) this.#putInternal(NODE_KEY, encodeNumber(this.#nextNode))
      this.#putInternal(LAST_BATCH_KEY, encodeNumber(number - 1))
    })
  }

  /**
   * Whether there is enough free space for a write. It is checked in advance, because a failed write makes LMDB 3.5.6
   * overflow its error message buffer, which can crash the process later. The check requires much more than `bytes`,
   * because a small write may rewrite many pages.
   * @param bytes the total size of the batches to write
   */
  #hasSpace(bytes: number): boolean {
    const needed = MIB + Math.min(64 * bytes, 16 * MIB + 4 * bytes)
    const { freeBytes } = diskSpace(this.#path, statfsSync(this.#path))
    return freeBytes >= needed || readPages(this.#environment, this.#databases).freeBytes >= needed
  }

  #apply({ type, family, key, value }: Write): void {
    const tree = this.#trees[family]!
    if (type === PUT) tree.put(key, value, () => this.#nextNode++)
    else if (type === DELETE) tree.delete(key)
    else this.#deleteRange(tree, key, value)
  }

  #deleteRange(tree: Tree, start: Uint8Array, end: Uint8Array): void {
    if (Buffer.compare(start, end) >= 0) return
    let left = true
    while (left) {
      const keys: Uint8Array[] = []
      const walk = tree.walk({ start, end }, { values: false })
      for (let row = walk.next(); row !== null && keys.length < DELETES_PER_STEP; row = walk.next()) keys.push(row.key)
      walk.close()
      for (const key of keys) tree.delete(key)
      left = keys.length === DELETES_PER_STEP
    }
  }

  #putInternal(key: Uint8Array, value: Uint8Array): void {
    this.#internal.putSync(Buffer.from(key), Buffer.from(value))
  }

  #commit(work: () => void): void {
    this.#environment.transactionSync(work)
    this.#length.record()
    this.syncs++
  }
}
