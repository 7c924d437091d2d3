import type { Batch, Bounds, Cursor, Engine, EngineStats, Family } from '../../../src/kv/engine/engine.ts'

export interface EngineWatcher {
  /** Called when a batch is submitted to the engine. */
  submitted(batch: Batch): void
  /** Called when a batch is readable. If it was synced, it and all earlier batches are durable. */
  persisted(batch: Batch): void
  /** Returns the simulated free disk space. */
  freeBytes(): number
}

/** The statistics of a disk without a backlog. A store monitors free space only if the engine reports these. */
const NO_PRESSURE = { level0Files: 0, stalled: false, oldestWriteMs: 0 }

/** An engine wrapper that reports each write to the checkers before the store sees its completion. */
export class WatchedEngine implements Engine {
  readonly persistent = true
  readonly #engine: Engine
  readonly #watcher: EngineWatcher

  constructor(engine: Engine, watcher: EngineWatcher) {
    this.#engine = engine
    this.#watcher = watcher
  }

  get(family: Family, key: Uint8Array): Uint8Array | undefined {
    return this.#engine.get(family, key)
  }

  cursor(family: Family, bounds: Bounds): Cursor {
    return this.#engine.cursor(family, bounds)
  }

  write(batch: Batch): Promise<void> {
    this.#watcher.submitted(batch)
    return this.#engine.write(batch).then(() => this.#watcher.persisted(batch))
  }

  durable(): number {
    return this.#engine.durable()
  }

  stats(): EngineStats {
    return { ...this.#engine.stats(), freeBytes: this.#watcher.freeBytes(), pressure: NO_PRESSURE }
  }

  bytes(family: Family): number {
    return this.#engine.bytes(family)
  }

  close(): Promise<void> {
    return this.#engine.close()
  }
}
