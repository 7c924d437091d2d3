import { compareBytes, earlierEnd, laterStart } from '../engine/bytes.ts'
import type { Bounds, Cursor } from '../engine/engine.ts'
import { type KeySpan, spanAt } from './key-spans.ts'

/** A write that is not in the storage engine yet. */
export interface UnstoredWrite {
  readonly key: Uint8Array
  /** The new value, or null if the write deletes the key. */
  readonly value: Uint8Array | null
}

/**
 * A cursor over both the storage engine's contents and the writes that are not stored yet. If a key is in both, the
 * unstored write wins.
 */
export class OverlayCursor implements Cursor {
  readonly #below: Cursor
  readonly #pending: readonly UnstoredWrite[]
  readonly #deleted: readonly KeySpan[]
  readonly #bounds: Bounds
  /** Index of the first pending key at or after the cursor's position. */
  #at = 0
  #state: 'fresh' | 'below' | 'pending' | 'lost' = 'fresh'

  constructor(below: Cursor, pending: readonly UnstoredWrite[], deleted: readonly KeySpan[], bounds: Bounds) {
    this.#below = below
    this.#pending = pending
    this.#deleted = deleted
    this.#bounds = bounds
  }

  get valid(): boolean {
    return this.#state === 'below' || this.#state === 'pending'
  }

  get key(): Uint8Array {
    return this.#state === 'pending' ? this.#pending[this.#at]!.key : this.#below.key
  }

  get value(): Uint8Array {
    return this.#state === 'pending' ? this.#pending[this.#at]!.value! : this.#below.value
  }

  seek(key: Uint8Array): boolean {
    return this.#seekFrom(laterStart(this.#bounds.start, key))
  }

  next(): boolean {
    if (this.#state === 'fresh') return this.#seekFrom(this.#bounds.start)
    if (this.#state === 'lost') return false
    if (this.#state === 'pending') this.#at++
    else this.#below.next()
    return this.#settle()
  }

  seekBefore(key?: Uint8Array): boolean {
    let end = earlierEnd(this.#bounds.end, key)
    for (;;) {
      const at = (end === undefined ? this.#pending.length : this.#lowerBound(end)) - 1
      const pending = this.#pending[at]?.key
      const below = this.#below.seekBefore(end) ? this.#below.key : undefined
      const found = laterStart(pending, below)
      if (found === undefined || (this.#bounds.start !== undefined && compareBytes(found, this.#bounds.start) < 0)) {
        this.#state = 'lost'
        return false
      }
      if (found === pending ? this.#pending[at]!.value !== null : spanAt(this.#deleted, found) === undefined) {
        return this.#seekFrom(found)
      }
      end = found
    }
  }

  close(): void {
    this.#below.close()
    this.#state = 'lost'
  }

  #seekFrom(key: Uint8Array | undefined): boolean {
    this.#at = key === undefined ? 0 : this.#lowerBound(key)
    if (key === undefined) this.#below.seek(new Uint8Array(0))
    else this.#below.seek(key)
    return this.#settle()
  }

  /** Moves the cursor to the smallest key, among stored keys and pending writes, that is not deleted. */
  #settle(): boolean {
    for (;;) {
      const pending = this.#pending[this.#at]
      const ahead =
        pending !== undefined && (this.#bounds.end === undefined || compareBytes(pending.key, this.#bounds.end) < 0)
      const order = !ahead ? 1 : !this.#below.valid ? -1 : compareBytes(pending.key, this.#below.key)
      if (ahead && order <= 0) {
        if (order === 0) this.#below.next()
        if (pending.value !== null) {
          this.#state = 'pending'
          return true
        }
        this.#at++
        continue
      }
      if (!this.#below.valid) {
        this.#state = 'lost'
        return false
      }
      const deletion = spanAt(this.#deleted, this.#below.key)
      if (deletion === undefined) {
        this.#state = 'below'
        return true
      }
      this.#below.seek(deletion.end)
    }
  }

  #lowerBound(key: Uint8Array): number {
    let low = 0
    let high = this.#pending.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (compareBytes(this.#pending[middle]!.key, key) < 0) low = middle + 1
      else high = middle
    }
    return low
  }
}
