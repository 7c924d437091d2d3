import { statfsSync } from 'node:fs'
import { type Pace, restMs } from '../../../base/scheduling/rest.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { HOLES_KEY, Holes } from '../disk/holes.ts'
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
import { FAMILIES } from '../engine.ts'
import { DELETIONS_KEY, RangeDeleter } from './deletions.ts'
import type { InternalKeys } from './internal-keys.ts'
import { NODE_KEY } from './layout.ts'
import { LayoutError } from './page.ts'
import { Scrubber } from './scrubber.ts'
import { SIGNAL } from './signals.ts'
import { pagesOf } from './state.ts'
import type { StoreFile } from './store-file.ts'
import type { Writing } from './writable-file.ts'
import { WriteObstacle } from './write-guard.ts'

const MIB = 1024 * 1024
/** The free space that a background transaction needs, as the size of a group that needs as much. */
const BACKGROUND_GROUP_BYTES = 64 * 1024
const BACKGROUND_PACE: Pace = { share: 0.5, msMin: 0, msMax: 5_000 }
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
  readonly #store: StoreFile
  readonly #options: LmdbWriterOptions
  #scrubber: Scrubber
  #timer: NodeJS.Timeout | undefined

  constructor(store: StoreFile, options: LmdbWriterOptions) {
    this.#store = store
    this.#options = options
    this.#scrubber = new Scrubber(store, options.scrubDelayMs)
  }

  get syncs(): number {
    return this.#store.commits
  }

  getInternal(key: Uint8Array): Uint8Array | undefined {
    return this.#store.getInternal(key)
  }

  putInternal(key: Uint8Array, value: Uint8Array): void {
    this.#commit(({ keys }) => keys.put(Buffer.from(key), value))
  }

  /** Continues the background work of the last run. A crash cannot leave a transaction half done. */
  resume(): void {
    this.#schedule(0)
  }

  /** LMDB needs no separate sync, because every commit is durable. */
  sync(): void {}

  close(): void {
    clearTimeout(this.#timer)
    this.#store.current.close()
  }

  /**
   * Writes a group of batches in one LMDB transaction, and blocks until it is durable.
   * @param first the sequence number of the group's first batch
   */
  writeGroup(group: Uint8Array, first: number): void {
    try {
      if (!this.#hasSpace(group.length)) throw new Error('no space left on device')
      this.#commit((writing) => this.#applyGroup(writing, group, first))
    } catch (error) {
      // Nothing may be written after a failed write.
      clearTimeout(this.#timer)
      throw error
    }
    this.#schedule(0)
  }

  #applyGroup({ keys, tree }: Writing, group: Uint8Array, first: number): void {
    const { signals } = this.#options
    const view = viewOf(group)
    const deleter = new RangeDeleter(tree, this.getInternal(DELETIONS_KEY))
    const holes = new Holes(this.getInternal(HOLES_KEY))
    if (Atomics.load(signals, SIGNAL.erases) === 1) this.#scrubber.request(keys)
    // The trie node 0 is the root.
    const firstNode = Math.max(1, decodeNumber(this.getInternal(NODE_KEY)))
    let nextNode = firstNode
    const newNode = () => nextNode++
    let number = first
    for (let at = 0; at < group.length; number++) {
      const end = at + view.getUint32(at, true)
      for (const write of writesOf(group, at + BATCH_HEADER_BYTES, end)) {
        const { type, family, key, value } = write
        if (type === PUT) {
          deleter.exempt(family, key)
          tree(family).put(key, value, newNode)
        } else if (type === DELETE) tree(family).delete(key)
        else deleter.delete({ family, start: key, end: value })
        if (holes.list.length > 0) fillHoles(holes, write)
      }
      at = end
    }
    if (nextNode !== firstNode) keys.put(NODE_KEY, encodeNumber(nextNode))
    keys.put(LAST_BATCH_KEY, encodeNumber(number - 1))
    storeChange(keys, DELETIONS_KEY, deleter.end())
    storeChange(keys, HOLES_KEY, holes.takeChange())
  }

  /**
   * Schedules a step of background work. Damage suspends that work until the next group. Any other error ends the thread,
   * which fails the engine.
   */
  #schedule(ms: number): void {
    if (this.#timer !== undefined || !this.#hasWork()) return
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      if (!this.#hasWork()) return
      const startedMs = performance.now()
      try {
        this.#schedule(Math.max(this.#step(), restMs(BACKGROUND_PACE, performance.now() - startedMs)))
      } catch (error) {
        if (!(error instanceof WriteObstacle || error instanceof LayoutError)) throw error
        this.#store.reportDamage(error.message)
      }
    }, ms)
  }

  #hasWork(): boolean {
    if (Atomics.load(this.#options.signals, SIGNAL.rewrite) === 1) return false
    return this.#scrubber.hasWork || this.getInternal(DELETIONS_KEY) !== undefined
  }

  /** Returns the least time in ms until the next step. */
  #step(): number {
    if (!this.#hasSpace(BACKGROUND_GROUP_BYTES)) return NO_SPACE_RETRY_MS
    const deletions = this.getInternal(DELETIONS_KEY)
    // Deletions come first, because a pass of the scrubber clears only what was deleted before it began.
    if (deletions === undefined) return this.#scrubber.step()
    this.#store.tryCommit(({ keys, tree }) => {
      const deleter = new RangeDeleter(tree, deletions)
      deleter.advance()
      storeChange(keys, DELETIONS_KEY, deleter.end())
    })
    return 0
  }

  /**
   * Whether there is enough free space for a write. It is checked in advance, so that a full disk does not fail a commit
   * halfway. The check requires much more than `bytes`, because a small write may rewrite many pages. The space is
   * measured each time, because another process can take all of it with one call.
   * @param bytes the total size of the batches to write
   */
  #hasSpace(bytes: number): boolean {
    const needed = MIB + Math.min(64 * bytes, 16 * MIB + 4 * bytes)
    const { path } = this.#options
    const { freeBytes } = diskSpace(statfsSync(path))
    return freeBytes >= needed || pagesOf(this.#store.current.state).freeBytes >= needed
  }

  #commit(work: (writing: Writing) => void): void {
    const before = this.#store.current
    this.#store.commit(work)
    if (this.#store.current !== before) this.#scrubber = new Scrubber(this.#store, this.#options.scrubDelayMs)
  }
}

function fillHoles(holes: Holes, { type, family, key, value }: Write): void {
  if (type === PUT) holes.onPut(FAMILIES[family]!, key)
  else holes.onDelete(FAMILIES[family]!, key, type === DELETE ? undefined : value)
}

/** @param value null if it is unchanged, and empty if the key is to be deleted */
function storeChange(keys: InternalKeys, key: Buffer, value: Buffer | null): void {
  if (value?.length === 0) keys.remove(key)
  else if (value !== null) keys.put(key, value)
}
