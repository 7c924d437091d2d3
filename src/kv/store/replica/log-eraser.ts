import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Write } from '../../engine/engine.ts'
import { decodeEntry, type Entry } from '../../range/entry.ts'
import type { ErasedCoprocessor } from '../erased-types.ts'
import type { StoreContext } from '../store-context.ts'
import type { RaftGroup } from './raft-group.ts'

/** A replica that lacks the entries gets between one and two such periods to fetch them. Later it needs a snapshot. */
const GRACE_MS = 30_000
const READ_BYTES = 1024 * 1024

/**
 * Compacts a Raft log past each entry that erases data, however short the log is, because earlier entries hold that
 * data too. A split counts as such an entry, because the other range may erase what this log holds.
 */
export class LogEraser {
  readonly #group: RaftGroup
  readonly #coprocessor: ErasedCoprocessor
  /** The log must be compacted up to this index. Up to `#overdueIndex`, it no longer waits for other replicas. */
  #index = 0
  #overdueIndex = 0
  /** The value of `#index` when the current grace period began. */
  #awaitedIndex = 0
  readonly #grace: BackgroundTask

  constructor(group: RaftGroup, coprocessor: ErasedCoprocessor, clock: StoreContext['clock'], wake: () => void) {
    this.#group = group
    this.#coprocessor = coprocessor
    this.#grace = new BackgroundTask(clock, () => {
      this.#overdueIndex = this.#awaitedIndex
      // The other half of a split may have erased data meanwhile.
      group.log.erasing = true
      this.#wait()
      wake()
    })
  }

  /** Finds the erasing entries that were applied before a restart. */
  resume(appliedIndex: number): void {
    const { log } = this.#group
    const coprocessor = this.#coprocessor
    const end = Math.min(appliedIndex, log.lastIndex()) + 1
    for (let next = log.firstIndex(); next < end;) {
      const entries = log.entries(next, end, READ_BYTES)
      if (entries.length === 0) return
      next += entries.length
      for (const { type, index, data } of entries) {
        if (type !== 'command') continue
        this.applied(
          index,
          decodeEntry(data, (payload) => coprocessor.decode(payload), coprocessor.version),
        )
      }
    }
  }

  applied(index: number, entry: Entry<unknown>): void {
    const erases = entry.type === 'commands' && entry.commands.some(this.#coprocessor.erases!)
    if (!erases && entry.type !== 'split') return
    if (erases) this.#group.log.erasing = true
    this.#index = index
    this.#wait()
  }

  /** Returns the writes that compact the log. `storedIndex` is the last entry whose results are in the engine. */
  compact(storedIndex: number): Write[] {
    if (this.#index === 0) return []
    const { log } = this.#group
    // Waiting for the stored results lets one write compact everything.
    const index = storedIndex >= this.#index ? this.#index : Math.min(storedIndex, this.#overdueIndex)
    const writes = this.#group.compactTo(index, this.#overdueIndex)
    if (log.firstIndex() <= this.#index) return writes
    log.erasing = false
    this.#index = 0
    this.close()
    return writes
  }

  close(): void {
    this.#grace.cancel()
  }

  #wait(): void {
    if (this.#grace.state !== 'scheduled') this.#awaitedIndex = this.#index
    this.#grace.wake(GRACE_MS)
  }
}
