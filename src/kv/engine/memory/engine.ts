import { BrokerError } from '../../../base/errors.ts'
import {
  type Batch,
  type Bounds,
  type Cursor,
  type Engine,
  type EngineStats,
  FAMILIES,
  type Family,
} from '../engine.ts'
import { type Snapshot, Tree } from './tree.ts'

/** An immutable snapshot of all column families. Taking one copies no data. */
export type Image = Record<Family, Snapshot>

/**
 * The in-memory storage engine, with one B+tree ({@link Tree}) per column family. A write batch is applied before
 * `write` returns. All data is lost when the process exits.
 */
export class MemoryEngine implements Engine {
  readonly persistent = false
  readonly #trees: Record<Family, Tree>
  #batches = 0
  #closed = false

  constructor(from?: Image) {
    this.#trees = byFamily((family) => new Tree(from?.[family]))
  }

  get(family: Family, key: Uint8Array): Uint8Array | undefined {
    return this.#trees[family].get(key)
  }

  cursor(family: Family, bounds: Bounds): Cursor {
    return this.#trees[family].cursor(bounds)
  }

  write(batch: Batch): Promise<void> {
    if (this.#closed)
      return Promise.reject(new BrokerError('CLOSED', 'Cannot write a batch: the storage engine is closed'))
    this.apply(batch)
    return RESOLVED
  }

  /** Applies a write batch synchronously, without creating the promise that {@link write} returns. */
  apply(batch: Batch): void {
    for (const { family, write } of batch.writes) {
      const tree = this.#trees[family]
      if (write.type === 'put') tree.put(write.key, write.value)
      else if (write.type === 'delete') tree.delete(write.key)
      else tree.deleteRange(write.start, write.end)
    }
    this.#batches++
  }

  durable(): number {
    return this.#batches
  }

  image(): Image {
    return byFamily((family) => this.#trees[family].snapshot())
  }

  stats(): EngineStats {
    return { freeBytes: Number.POSITIVE_INFINITY, batches: this.#batches, syncs: 0 }
  }

  bytes(family: Family): number {
    return this.#trees[family].bytes
  }

  async close(): Promise<void> {
    this.#closed = true
  }
}

const RESOLVED = Promise.resolve()

function byFamily<T>(make: (family: Family) => T): Record<Family, T> {
  const record = {} as Record<Family, T>
  for (const family of FAMILIES) record[family] = make(family)
  return record
}
