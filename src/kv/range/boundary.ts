import { compareBytes, earlierEnd, laterStart, within } from '../engine/bytes.ts'
import type { Bounds, Cursor, CursorBounds, Engine, Family, Write } from '../engine/engine.ts'
import type { Coprocessor, Epoch, Reader } from './coprocessor.ts'

/**
 * Maximum length in bytes of a key at which a range is split. Keys can contain client-chosen topics and filters of up
 * to 64 KiB. The limit is needed because range boundaries and suggested split keys are gossiped to all nodes
 * repeatedly.
 */
export const CUT_BYTES_MAX = 512

/**
 * Shortens a proposed split key to at most {@link CUT_BYTES_MAX} bytes, to keep range boundaries small. Keys that
 * differ only after that length can therefore never be split into different ranges.
 */
export function cutAt(key: Uint8Array): Uint8Array {
  return key.length <= CUT_BYTES_MAX ? key : key.subarray(0, CUT_BYTES_MAX)
}

/**
 * The key space that owns a range may restrict the keys at which the range can be split. Returns the allowed key nearest
 * to `key`, or null if there is none.
 */
export function cutFor(
  { alignSplitKey }: Pick<Coprocessor<never, unknown, never, unknown, unknown>, 'alignSplitKey'>,
  key: Uint8Array,
): Uint8Array | null {
  return alignSplitKey === undefined ? cutAt(key) : alignSplitKey(cutAt(key))
}

/** Returns a reader over the keys of one column family that have been written to the engine. */
export function engineReader(engine: Engine, family: Family): Reader {
  return {
    get: (key) => engine.get(family, key),
    getMany: (keys) => engine.getMany?.(family, keys) ?? keys.map((key) => engine.get(family, key)),
    cursor: (bounds = {}) => engine.cursor(family, bounds),
  }
}

/** Returns the values of `keys` in the same order, with one batched read if the reader supports that. */
export function getMany(reader: Reader, keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
  return keys.length > 1 && reader.getMany !== undefined ? reader.getMany(keys) : keys.map((key) => reader.get(key))
}

/** A reader that hides all keys outside `bounds`. */
export class BoundedReader implements Reader {
  readonly #below: Reader
  readonly #bounds: Bounds

  constructor(below: Reader, bounds: Bounds) {
    this.#below = below
    this.#bounds = bounds
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return within(key, this.#bounds) ? this.#below.get(key) : undefined
  }

  getMany(keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    return getMany(this.#below, keys).map((value, i) => (within(keys[i]!, this.#bounds) ? value : undefined))
  }

  cursor(bounds: CursorBounds = {}): Cursor {
    return this.#below.cursor({
      start: laterStart(this.#bounds.start, bounds.start),
      end: earlierEnd(this.#bounds.end, bounds.end),
      hasTextKeys: bounds.hasTextKeys,
      noReadAhead: bounds.noReadAhead,
    })
  }
}

/** Whether the write touches only keys inside `bounds`. */
export function writeWithin(write: Write, bounds: Bounds): boolean {
  if (bounds.start === undefined && bounds.end === undefined) return true
  if (write.type !== 'deleteRange') return within(write.key, bounds)
  if (bounds.start !== undefined && compareBytes(write.start, bounds.start) < 0) return false
  return bounds.end === undefined || compareBytes(write.end, bounds.end) <= 0
}

/** Orders range descriptors from the oldest epoch to the newest. */
export function compareEpochs({ epoch: a }: { epoch: Epoch }, { epoch: b }: { epoch: Epoch }): number {
  return a.version - b.version || a.confVersion - b.confVersion
}
