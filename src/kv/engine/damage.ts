import { BrokerError } from '../../base/errors.ts'
import { keyAfter } from './bytes.ts'
import type { Bounds, Family } from './families.ts'

/** A part of the database that cannot be read. Records within the bounds may be missing. */
export interface Damage extends Bounds {
  /** Null if a file is damaged, but no record is known to be affected. */
  family: Family | null
  /** Set if exactly one record is affected. The bounds then contain only this key. */
  key?: Uint8Array
  /** What the engine found, such as "checksum mismatch". It contains no key or value. */
  reason: string
}

/** How one read treats damage. By default, {@link DamageLog.tolerant} decides. */
export interface ReadOptions {
  /** Throws at damage even if the engine is tolerant. */
  strict?: boolean
  /** Skips damage even if the engine is strict, and is called for each damage that this read skips. */
  onSkip?: (damage: Damage) => void
  /** Neither uses nor fills the engine's caches, as far as it can avoid them. Implies `strict` unless `onSkip` is set. */
  verify?: boolean
  /**
   * Lets a move of a cursor throw `ScanTimeout` once the cursor has been open for this long. RocksDB must step over each
   * deleted key until it is compacted, and millions in a row take seconds. After a timeout, the engine compacts them.
   */
  msMax?: number | undefined
}

export const STRICT: ReadOptions = { strict: true }
export const VERIFY: ReadOptions = { verify: true }

/** A read met damage, or could not prove an absence or the end of a scan next to it. */
export class DamageError extends BrokerError {
  readonly damage: Damage

  constructor(damage: Damage) {
    super('STORAGE_FAILED', `Cannot read the database: ${describeDamage(damage)}`)
    this.damage = damage
  }
}

/**
 * Damage prevents the database from being opened or written. Other causes, such as a lock, a permission, a full disk or
 * a newer format, are plain errors with the code STORAGE_FAILED.
 */
export class DamagedStoreError extends BrokerError {
  /** After `lost-writes`, the database may still open with `acceptLoss`. */
  readonly kind: 'lost-writes' | 'unreadable'

  constructor(kind: DamagedStoreError['kind'], message: string, options: { cause?: unknown } = {}) {
    super('STORAGE_FAILED', message, options)
    this.kind = kind
  }
}

export function damagedRecord(family: Family | null, key: Uint8Array, reason: string): Damage {
  const copy = Buffer.from(key)
  return { family, key: copy, start: copy, end: keyAfter(copy), reason }
}

/** Returns a text that is equal for two findings of the same damage. */
export function idOf({ family, start, end, reason }: Damage): string {
  return family === null ? reason : `${family} ${hexOf(start)} ${hexOf(end)}`
}

/** A longer key is shortened in messages. */
const SHOWN_KEY_BYTES_MAX = 64

export function describeDamage({ family, key, start, end, reason }: Damage): string {
  const show = (bytes: Uint8Array | undefined) => hexOf(bytes?.subarray(0, SHOWN_KEY_BYTES_MAX))
  if (family === null) return `a file is damaged: ${reason}`
  if (key !== undefined) return `the record at ${show(key)} in "${family}" is damaged: ${reason}`
  return `the span from ${show(start) || 'the start'} to ${show(end) || 'the end'} of "${family}" is damaged: ${reason}`
}

/** Maximum number of findings that are listed and reported to listeners. Reads still throw or skip at further ones. */
const FINDINGS_MAX = 10_000

/** The damage that one engine has found since it opened, and its policy for reads that meet damage. */
export class DamageLog {
  /** If true, reads skip damage instead of throwing. It is meant for the last copy, and may be changed at any time. */
  tolerant: boolean
  readonly #found = new Map<string, Damage>()
  readonly #listeners = new Set<(damage: Damage) => void>()

  constructor(tolerant = false) {
    this.tolerant = tolerant
  }

  get found(): Damage[] {
    return [...this.#found.values()]
  }

  /**
   * Calls `listener` once for each distinct damage, including what was found earlier. It runs inside the read that finds
   * the damage, so setting {@link tolerant} already affects that read. Returns a function that unsubscribes.
   */
  subscribe(listener: (damage: Damage) => void): () => void {
    this.#listeners.add(listener)
    for (const damage of this.found) listener(damage)
    return () => void this.#listeners.delete(listener)
  }

  report(damage: Damage): void {
    const id = idOf(damage)
    if (this.#found.has(id) || this.#found.size >= FINDINGS_MAX) return
    this.#found.set(id, damage)
    for (const listener of this.#listeners) listener(damage)
  }

  /** Reports damage that a read has met. Returns if the read is to skip it, and otherwise throws {@link DamageError}. */
  meet(damage: Damage, options: ReadOptions = {}): void {
    this.report(damage)
    if (options.onSkip !== undefined) options.onSkip(damage)
    else if (!this.tolerant || options.strict || options.verify) throw new DamageError(damage)
  }
}

function hexOf(bytes: Uint8Array | undefined): string {
  return bytes === undefined ? '' : Buffer.from(bytes).toString('hex')
}
