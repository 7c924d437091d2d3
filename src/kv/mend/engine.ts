import { compareBytes, FIRST_KEY, keyAfter } from '../engine/bytes.ts'
import { type Damage, DamageError, type DamageLog, idOf, type ReadOptions, STRICT, VERIFY } from '../engine/damage.ts'
import type { Batch, Bounds, Cursor, Engine, EngineStats, Family, Scan } from '../engine/engine.ts'
import { copiedRows, type Row } from '../engine/scan.ts'
import type { Reader } from '../range/coprocessor.ts'
import { OverlayCursor } from '../range/overlay-cursor.ts'
import { PendingWritesReader } from '../range/pending-writes-reader.ts'
import { Mend, type RecordDamage } from './mend.ts'

export interface MendPolicy {
  /** Whether no other voter has the damaged records. Other damage is not replaced, and reads throw at it. */
  isLastCopy(damage: Damage): boolean
  mend(mend: Mend): void
  /** Called as soon as reads see the replacements. */
  replaced(lost: readonly RecordDamage[]): void
}

/**
 * Hides the damage of a last copy from the store. The first read that meets damage deletes it, stores what the key spaces
 * can rebuild, and continues. No state machine therefore sees a gap in its records, and no read skips one silently.
 *
 * This is a hot path (bench: `persistent`).
 */
export class MendingEngine implements Engine {
  readonly persistent: boolean
  readonly damage: DamageLog | undefined
  readonly #engine: Engine
  readonly #policy: MendPolicy
  /** The batches in flight, oldest first. Replacements are written after them, so they must take them into account. */
  readonly #inFlight: Batch[] = []
  /** The damage whose replacement is in flight. Reads then see the batches in flight. */
  readonly #replacing = new Set<string>()
  readonly #onWritten = (): void => void this.#inFlight.shift()

  constructor(engine: Engine, policy: MendPolicy) {
    this.#engine = engine
    this.#policy = policy
    this.persistent = engine.persistent
    this.damage = engine.damage
  }

  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    try {
      if (this.#replacing.size > 0) return this.#latest(family, this.#unlessReplaced).get(key)
      return this.#engine.get(family, key, strictly(options))
    } catch (error) {
      if (!(error instanceof DamageError)) throw error
      this.#mend(error.damage)
      return this.get(family, key, options)
    }
  }

  getMany(family: Family, keys: readonly Uint8Array[], options?: ReadOptions): (Uint8Array | undefined)[] {
    try {
      if (this.#replacing.size === 0 && this.#engine.getMany)
        return this.#engine.getMany(family, keys, strictly(options))
    } catch (error) {
      if (!(error instanceof DamageError)) throw error
    }
    return keys.map((key) => this.get(family, key, options))
  }

  cursor(family: Family, bounds: Bounds, options?: ReadOptions): Cursor {
    const verify = options?.verify === true
    const msMax = options?.msMax
    const open = (mend: (damage: Damage) => void): Cursor => {
      const skip = options?.onSkip
      const onSkip = skip ? (damage: Damage) => (this.#canMend(damage) ? mend : skip)(damage) : mend
      if (this.#replacing.size > 0) return this.#latest(family, { onSkip, verify, msMax }).cursor(bounds)
      return this.#engine.cursor(family, bounds, { onSkip, verify, msMax })
    }
    return new MendingCursor(open, bounds, this)
  }

  /** Returns the rows that are now stored in place of the damage. Throws if it cannot be replaced. */
  replace(damage: Damage): Row[] {
    if (!this.#canMend(damage)) throw new DamageError(damage)
    // A cursor's snapshot may show damage that has been replaced since, so only a new read counts.
    try {
      const reader = this.#latest(damage.family, { ...this.#unlessReplaced, verify: true })
      return [...copiedRows(reader.cursor({ start: damage.start, end: damage.end }))]
    } catch (error) {
      if (!(error instanceof DamageError)) throw error
      this.#mend(error.damage)
      return this.replace(damage)
    }
  }

  /**
   * Corrects the counters around damage that was replaced while the store ran, because a write that the store had already
   * computed may have overwritten them. The store must be closed.
   */
  recount(earlier: readonly RecordDamage[]): Promise<void> {
    return this.#transact([], earlier)
  }

  write(batch: Batch): Promise<void> {
    const written = this.#engine.write(batch)
    this.#inFlight.push(batch)
    written.then(this.#onWritten, this.#onWritten)
    return written
  }

  prefetch(family: Family, scan: Scan): Promise<void> | null {
    return this.#engine.prefetch?.(family, scan) ?? null
  }

  async verifyFiles(bytesMax: number): Promise<boolean> {
    return (await this.#engine.verifyFiles?.(bytesMax)) ?? true
  }

  durable(): number {
    return this.#engine.durable()
  }

  stats(): EngineStats {
    return this.#engine.stats()
  }

  bytes(family: Family): number {
    return this.#engine.bytes(family)
  }

  reclaim(): void {
    this.#engine.reclaim?.()
  }

  reportLiveBytes(family: Family, bytes: number): void {
    this.#engine.reportLiveBytes?.(family, bytes)
  }

  rewriteOnlyIf(isRequired: () => boolean): void {
    this.#engine.rewriteOnlyIf?.(isRequired)
  }

  close(): Promise<void> {
    return this.#engine.close()
  }

  readonly #unlessReplaced: ReadOptions = {
    onSkip: (damage) => {
      if (!this.#replacing.has(idOf(damage))) throw new DamageError(damage)
    },
  }

  #canMend(damage: Damage): damage is RecordDamage {
    return damage.family !== null && this.#policy.isLastCopy(damage)
  }

  #mend(damage: Damage): void {
    if (!this.#canMend(damage)) throw new DamageError(damage)
    // The engine reports a failed write itself, and then refuses all others.
    this.#transact([damage], []).catch(() => {})
  }

  /** Runs the policy's mend, and again with any further damage that its reads meet. */
  #transact(lost: readonly RecordDamage[], earlier: readonly RecordDamage[]): Promise<void> {
    const all = new Map(lost.map((damage) => [idOf(damage), damage]))
    const onSkip = (damage: Damage): void => {
      if (!this.#canMend(damage)) throw new DamageError(damage)
      if (!this.#replacing.has(idOf(damage))) all.set(idOf(damage), damage)
    }
    const mend = new Mend((family) => this.#latest(family, { onSkip }), lost, earlier)
    try {
      this.#policy.mend(mend)
    } catch (error) {
      if (all.size === lost.length) throw error
    }
    if (all.size > lost.length) return this.#transact([...all.values()], earlier)
    for (const id of all.keys()) this.#replacing.add(id)
    const written = this.write({ writes: mend.writes, sync: true }).then(() => {
      for (const id of all.keys()) this.#replacing.delete(id)
    })
    if (lost.length > 0) this.#policy.replaced(lost)
    return written
  }

  /** Returns a reader of the state after the batches in flight. */
  #latest(family: Family, options: ReadOptions): Reader {
    const reader = new PendingWritesReader({
      get: (key) => this.#engine.get(family, key, options),
      cursor: (bounds = {}) => this.#engine.cursor(family, bounds, options),
    })
    for (const { writes } of this.#inFlight) {
      reader.add(
        0,
        writes.flatMap((each) => (each.family === family ? each.write : [])),
      )
    }
    return reader
  }
}

function strictly(options: ReadOptions | undefined): ReadOptions {
  return options?.verify ? VERIFY : STRICT
}

/**
 * A cursor that shows the replacements of the damaged records that it passes. It keeps its snapshot, and lays them over
 * it. This is a hot path (bench: `persistent`).
 */
class MendingCursor implements Cursor {
  readonly #stored: Cursor
  readonly #bounds: Bounds
  readonly #engine: MendingEngine
  #cursor: Cursor
  #skipped: Damage[] | null = null
  #replacements: Map<string, Row[]> | null = null
  /** A copy of the key that `next` has left, because the move may have to be repeated. */
  #left = new Uint8Array(64)

  constructor(open: (onSkip: NonNullable<ReadOptions['onSkip']>) => Cursor, bounds: Bounds, engine: MendingEngine) {
    this.#stored = this.#cursor = open((damage) => void (this.#skipped ??= []).push(damage))
    this.#bounds = bounds
    this.#engine = engine
  }

  get valid(): boolean {
    return this.#cursor.valid
  }

  get key(): Uint8Array {
    return this.#cursor.key
  }

  get value(): Uint8Array {
    return this.#cursor.value
  }

  seek(key: Uint8Array): boolean {
    const found = this.#cursor.seek(key)
    return this.#addReplacements() ? this.seek(key) : found
  }

  seekBefore(key?: Uint8Array): boolean {
    const found = this.#cursor.seekBefore(key)
    return this.#addReplacements() ? this.seekBefore(key) : found
  }

  next(): boolean {
    let length = -1
    if (this.#cursor.valid) {
      const { key } = this.#cursor
      length = key.length
      if (length > this.#left.length) this.#left = new Uint8Array(2 * length)
      this.#left.set(key)
    }
    const found = this.#cursor.next()
    if (!this.#addReplacements()) return found
    return this.seek(length < 0 ? FIRST_KEY : keyAfter(this.#left.subarray(0, length)))
  }

  close(): void {
    this.#cursor.close()
  }

  /** Returns true if the last move skipped new damage, and must be repeated. */
  #addReplacements(): boolean {
    const skipped = this.#skipped
    if (skipped === null) return false
    this.#skipped = null
    const replacements = (this.#replacements ??= new Map<string, Row[]>())
    const before = replacements.size
    for (const damage of skipped) {
      if (!replacements.has(idOf(damage))) replacements.set(idOf(damage), this.#engine.replace(damage))
    }
    if (replacements.size === before) return false
    const sorted = [...replacements.values()].flat().sort((a, b) => compareBytes(a.key, b.key))
    const distinct = sorted.filter(({ key }, at) => at === 0 || compareBytes(sorted[at - 1]!.key, key) !== 0)
    this.#cursor = new OverlayCursor(this.#stored, distinct, [], this.#bounds)
    return true
  }
}
