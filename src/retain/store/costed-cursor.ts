import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Cursor } from '../../kv/engine/engine.ts'

/** The cost of a seek, in steps. On RocksDB a step takes 3 us and a seek 30 us. */
const SEEK_COST = 12
/** A skipped value costs one more step for each this many bytes. */
const STEP_BYTES = 4096
/** The steps that a skip may spend before it seeks: at first, and at most. */
const SKIP_STEPS_FIRST = 5
const SKIP_STEPS_MAX = 10

/** Moves a cursor forward in the cheapest way, and counts the work in steps (benchmark: `growth retained`). */
export class CostedCursor {
  cost = 0
  readonly #cursor: Cursor
  #skipSteps = SKIP_STEPS_FIRST

  constructor(cursor: Cursor) {
    this.#cursor = cursor
  }

  next(): boolean {
    this.cost++
    return this.#cursor.next()
  }

  /**
   * Moves to the first key at or after `target`, which must follow the current key. In a flat tree that is one of the
   * next keys, so it steps before it seeks. Sibling subtrees have similar sizes, so it steps less after each miss.
   */
  skipTo(target: Uint8Array): boolean {
    const cursor = this.#cursor
    for (const costMax = this.cost + this.#skipSteps; this.cost < costMax;) {
      if (!this.next()) return false
      this.cost += Math.floor(cursor.value.length / STEP_BYTES)
      if (compareBytes(cursor.key, target) >= 0) {
        this.#skipSteps = Math.min(this.#skipSteps + 1, SKIP_STEPS_MAX)
        return true
      }
    }
    this.#skipSteps = Math.max(this.#skipSteps - 1, 1)
    this.cost += SEEK_COST
    return cursor.seek(target)
  }
}
