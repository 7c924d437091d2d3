import type { Batch, Engine } from '../../../src/kv/engine/engine.ts'

/** A deliberately unsafe engine for negative controls. It resolves a batch once it is readable, and syncs it later. */
export class NoFsyncDisk implements Engine {
  readonly persistent = true
  readonly #disk: Engine

  constructor(disk: Engine) {
    this.#disk = disk
  }

  write({ writes }: Batch): Promise<void> {
    const persisted = this.#disk.write({ writes, sync: false })
    void this.#disk.write({ writes: [], sync: true })
    return persisted
  }

  get: Engine['get'] = (family, key) => this.#disk.get(family, key)
  cursor: Engine['cursor'] = (family, bounds) => this.#disk.cursor(family, bounds)
  durable: Engine['durable'] = () => this.#disk.durable()
  stats: Engine['stats'] = () => this.#disk.stats()
  bytes: Engine['bytes'] = (family) => this.#disk.bytes(family)
  close: Engine['close'] = () => this.#disk.close()
}
