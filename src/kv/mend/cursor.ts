import { compareBytes, FIRST_KEY, keyAfter } from '../engine/bytes.ts'
import type { Damage, ReadOptions } from '../engine/damage.ts'
import type { Bounds, Cursor } from '../engine/engine.ts'
import { OverlayCursor } from '../range/overlay-cursor.ts'
import type { Row } from './mend.ts'

export interface DamageReplacer {
  /** Returns the rows that are now stored in place of the damage. Throws if it cannot be replaced. */
  replace(damage: Damage): Row[]
}

/**
 * A cursor that shows the replacements of the damaged records that it passes. It keeps its snapshot, and lays them over
 * it. This is a hot path (bench: `persistent`).
 */
export class MendingCursor implements Cursor {
  readonly #stored: Cursor
  readonly #bounds: Bounds
  readonly #replacer: DamageReplacer
  #cursor: Cursor
  #skipped: Damage[] | null = null
  #replacements: Map<string, Row[]> | null = null
  /** A copy of the key that `next` has left, because the move may have to be repeated. */
  #left = new Uint8Array(64)

  constructor(open: (onSkip: NonNullable<ReadOptions['onSkip']>) => Cursor, bounds: Bounds, replacer: DamageReplacer) {
    this.#stored = this.#cursor = open((damage) => void (this.#skipped ??= []).push(damage))
    this.#bounds = bounds
    this.#replacer = replacer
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
      if (!replacements.has(idOf(damage))) replacements.set(idOf(damage), this.#replacer.replace(damage))
    }
    if (replacements.size === before) return false
    const sorted = [...replacements.values()].flat().sort((a, b) => compareBytes(a.key, b.key))
    const distinct = sorted.filter(({ key }, at) => at === 0 || compareBytes(sorted[at - 1]!.key, key) !== 0)
    this.#cursor = new OverlayCursor(this.#stored, distinct, [], this.#bounds)
    return true
  }
}

export function idOf({ family, start = FIRST_KEY, end = FIRST_KEY }: Damage): string {
  return `${family} ${Buffer.from(start).toString('hex')} ${Buffer.from(end).toString('hex')}`
}
