import { compareBytes, overlaps, within } from '../../../../src/kv/engine/bytes.ts'
import { type Damage, DamageLog, type ReadOptions } from '../../../../src/kv/engine/damage.ts'
import type { Batch, Bounds, Cursor, Family } from '../../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { LATE_KEY } from '../../../../src/kv/snapshot/index.ts'

/** A memory engine with one span of unreadable keys, which lasts until it is overwritten or deleted. */
export class DamagedEngine extends MemoryEngine {
  override readonly persistent = true as never
  damage = new DamageLog()
  #broken: Damage | null = null

  get isBroken(): boolean {
    return this.#broken !== null
  }

  async break(damage: Damage): Promise<void> {
    const { family, start = new Uint8Array(0), end = LATE_KEY } = damage
    const written = super.write({
      writes: [{ family: family!, write: { type: 'deleteRange', start, end } }],
      sync: true,
    })
    this.#broken = damage
    await written
  }

  override get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    const value = super.get(family, key)
    if (!value && this.#broken?.family === family && within(key, this.#broken)) this.damage.meet(this.#broken, options)
    return value
  }

  override cursor(family: Family, bounds: Bounds, options?: ReadOptions): Cursor {
    const cursor = super.cursor(family, bounds)
    const broken = this.#broken
    if (broken?.family !== family || !overlaps(broken, bounds)) return cursor
    const position = () => (cursor.valid ? new Uint8Array(cursor.key) : undefined)
    const passed = (found: boolean, start: Uint8Array | undefined, end: Uint8Array | undefined) => {
      if (overlaps(broken, { start, end })) this.damage.meet(broken, options)
      return found
    }
    return {
      get valid() {
        return cursor.valid
      },
      get key() {
        return cursor.key
      },
      get value() {
        return cursor.value
      },
      seek: (key) => passed(cursor.seek(key), key, position()),
      seekBefore: (key) => passed(cursor.seekBefore(key), position(), key),
      next: (from = position()) => passed(cursor.next(), from, position()),
      close: () => cursor.close(),
    }
  }

  override write(batch: Batch): Promise<void> {
    for (const { family, write } of batch.writes) {
      if (this.#broken?.family !== family) continue
      const { key, start = new Uint8Array(0), end = LATE_KEY } = this.#broken
      const covers =
        'key' in write
          ? key && compareBytes(key, write.key) === 0
          : within(start, write) && compareBytes(end, write.end) <= 0
      if (covers) this.#broken = null
    }
    return super.write(batch)
  }

  /** The test inspects the data after the node has stopped. */
  override async close(): Promise<void> {}
}
