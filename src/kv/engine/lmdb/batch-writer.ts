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
import { DELETIONS_KEY, RangeDeleter } from './deletions.ts'
import type { Environment } from './environment.ts'
import { withoutExit } from './exit-barrier.ts'
import { NODE_KEY } from './layout.ts'
import { readPages } from './pages.ts'
import { Scrubber } from './scrubber.ts'
import { SIGNAL } from './signals.ts'
import { SizeMarker } from './size-marker.ts'
import type { Tree } from './tree.ts'

const MIB = 1024 * 1024
/** The free space that a background transaction needs, as the size of a group that needs as much. */
const BACKGROUND_GROUP_BYTES = 64 * 1024
const NO_SPACE_RETRY_MS = 1_000

export interface LmdbWriterOptions {
  path: string
  /** The flags of `signals.ts`. */
  signals: Int32Array
  scrubDelayMs: number
}

/**
 * Writes groups of batches to LMDB. Each group is one transaction, which is durable on commit. Between groups, it
 * continues pending deletions and scrubs the file, for at most half of the time.
 */
export class LmdbBatchWriter implements BatchWriter {
  readonly #environment: Environment['environment']
  readonly #internal: Environment['internal']
  readonly #databases: Environment['databases']
  readonly #trees: readonly Tree[]
  readonly #path: string
  readonly #length: SizeMarker
  readonly #signals: Int32Array
  readonly #deleter: RangeDeleter
  readonly #scrubber: Scrubber
  #timer: NodeJS.Timeout | undefined
  #nextNode: number
  syncs = 0

  constructor(
    { path, signals, scrubDelayMs }: LmdbWriterOptions,
    { environment, internal, databases, trees }: Environment,
  ) {
    this.#path = path
    this.#length = new SizeMarker(path)
    this.#environment = environment
    this.#internal = internal
    this.#databases = databases
    this.#trees = trees
    this.#signals = signals
    this.#deleter = new RangeDeleter(trees, this.getInternal(DELETIONS_KEY))
    this.#scrubber = new Scrubber({
      path,
      environment,
      internal,
      delayMs: scrubDelayMs,
      commit: (work) => this.#commit(work),
      onDamage: () => Atomics.store(signals, SIGNAL.scrubFailed, 1),
    })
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

  /** Continues the background work of the last run. A crash cannot leave a transaction half done. */
  resume(): void {
    this.#schedule(0)
  }

  /** LMDB needs no separate sync, because every commit is durable. */
  sync(): void {}

  close(): void {
    clearTimeout(this.#timer)
    this.#scrubber.close()
    this.#length.close()
    void this.#environment.close()
  }

  /**
   * Writes a group of batches in one LMDB transaction, and blocks until it is durable.
   * @param first the sequence number of the group's first batch
   */
  writeGroup(group: Uint8Array, first: number): void {
    try {
      if (!this.#hasSpace(group.length)) throw new Error('no space left on device')
      this.#commitGroup(group, first)
    } catch (error) {
      // Nothing may be written after a failed write.
      clearTimeout(this.#timer)
      throw error
    }
    this.#schedule(0)
  }

  #commitGroup(group: Uint8Array, first: number): void {
    const view = viewOf(group)
    this.#commit(() => {
      this.#deleter.begin(Atomics.load(this.#signals, SIGNAL.mayDefer) === 1)
      if (Atomics.load(this.#signals, SIGNAL.erases) === 1) this.#scrubber.request()
      const node = this.#nextNode
      let number = first
      for (let at = 0; at < group.length; number++) {
        const end = at + view.getUint32(at, true)
        for (const write of writesOf(group, at + BATCH_HEADER_BYTES, end)) this.#apply(write)
        at = end
      }
      if (this.#nextNode !== node) this.#putInternal(NODE_KEY, encodeNumber(this.#nextNode))
      this.#putInternal(LAST_BATCH_KEY, encodeNumber(number - 1))
      this.#storeDeletions()
    })
  }

  /** Schedules a step of background work. An error in it ends the thread, which fails the engine. */
  #schedule(ms: number): void {
    if (this.#timer !== undefined || !(this.#deleter.hasPending || this.#scrubber.hasWork)) return
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      const startedMs = performance.now()
      const waitMs = this.#step()
      this.#schedule(Math.max(waitMs, performance.now() - startedMs))
    }, ms)
  }

  /** Returns the least time in ms until the next step. */
  #step(): number {
    if (!this.#hasSpace(BACKGROUND_GROUP_BYTES)) return NO_SPACE_RETRY_MS
    // Deletions come first, because a pass of the scrubber clears only what was deleted before it began.
    if (!this.#deleter.hasPending) return this.#scrubber.step()
    this.#commit(() => {
      this.#deleter.begin(true)
      this.#deleter.advance()
      this.#storeDeletions()
    })
    return 0
  }

  #storeDeletions(): void {
    const value = this.#deleter.end()
    if (value === null) return
    if (value.length === 0) this.#internal.removeSync(DELETIONS_KEY)
    else this.#putInternal(DELETIONS_KEY, value)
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
    if (type === PUT) {
      this.#deleter.exempt(family, key)
      tree.put(key, value, () => this.#nextNode++)
    } else if (type === DELETE) tree.delete(key)
    else this.#deleter.delete({ family, start: key, end: value })
  }

  #putInternal(key: Uint8Array, value: Uint8Array): void {
    this.#internal.putSync(Buffer.from(key), Buffer.from(value))
  }

  #commit(work: () => void): void {
    withoutExit(this.#signals, () => this.#environment.transactionSync(work))
    this.#length.record()
    this.syncs++
  }
}
