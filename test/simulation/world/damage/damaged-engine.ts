import { compareBytes } from '../../../../src/kv/engine/bytes.ts'
import { DamageLog, damagedRecord, type ReadOptions } from '../../../../src/kv/engine/damage.ts'
import type { Batch, Bounds, Cursor, Engine, EngineStats, Family } from '../../../../src/kv/engine/engine.ts'

/** The stored value of a record whose checksum fails. Like real damage, it lasts until the record is replaced. */
export const UNREADABLE = Buffer.from('\0unreadable record\0')

/** Treats {@link UNREADABLE} records as a disk engine treats a checksum mismatch. */
export class DamagedEngine implements Engine {
  readonly persistent = true
  readonly damage = new DamageLog()
  readonly #disk: Engine

  constructor(disk: Engine) {
    this.#disk = disk
  }

  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    const value = this.#disk.get(family, key)
    return value === undefined || this.#skips(family, { key, value }, options) ? undefined : value
  }

  cursor(family: Family, bounds: Bounds, options?: ReadOptions): Cursor {
    const inner = this.#disk.cursor(family, bounds)
    const readable = (isFound: boolean, step = () => inner.next()): boolean =>
      isFound && (!this.#skips(family, inner, options) || readable(step(), step))
    return {
      get valid() {
        return inner.valid
      },
      get key() {
        return inner.key
      },
      get value() {
        return inner.value
      },
      seek: (key) => readable(inner.seek(key)),
      seekBefore: (key) => readable(inner.seekBefore(key), () => inner.seekBefore(inner.key)),
      next: () => readable(inner.next()),
      close: () => inner.close(),
    }
  }

  write(batch: Batch): Promise<void> {
    return this.#disk.write(batch)
  }

  durable(): number {
    return this.#disk.durable()
  }

  stats(): EngineStats {
    return this.#disk.stats()
  }

  bytes(family: Family): number {
    return this.#disk.bytes(family)
  }

  close(): Promise<void> {
    return this.#disk.close()
  }

  /** Returns false for a sound record. At a damaged one, a strict read throws. */
  #skips(family: Family, row: Pick<Cursor, 'key' | 'value'>, options?: ReadOptions): boolean {
    if (compareBytes(row.value, UNREADABLE) !== 0) return false
    this.damage.meet(damagedRecord(family, row.key, 'checksum mismatch'), options)
    return true
  }
}
