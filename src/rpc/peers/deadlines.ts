/** An item that expires at its deadline unless it is removed first. It can be in one {@link Deadlines} at a time. */
export abstract class Timed {
  /** The monotonic time in ms at which the item expires. Set by {@link Deadlines.add}. */
  deadlineMs = 0
  /** The item's slot in the timing wheel. This field and the linked-list pointers below are private to the wheel. */
  slot = -1
  earlier: Timed | null = null
  later: Timed | null = null
  /** Called at the deadline, after the item has been removed from the wheel. */
  abstract expired(nowMs: number): void
}

const SLOT_MS = 16
const SLOTS = 512

/**
 * A timing wheel that tracks the deadlines of many calls with one timer. Adding and removing take constant time. A
 * deadline fires up to two slots late, and never early.
 * Source: Varghese and Lauck, "Hashed and Hierarchical Timing Wheels", 1987.
 */
export class Deadlines {
  readonly #slots: (Timed | null)[] = new Array(SLOTS).fill(null)
  #size = 0
  /** The next slot of the timing wheel to process, as an absolute count of slots since time zero. */
  #turn: number

  constructor(nowMs: number) {
    this.#turn = Math.floor(nowMs / SLOT_MS)
  }

  get size(): number {
    return this.#size
  }

  add(timed: Timed, deadlineMs: number): void {
    timed.deadlineMs = deadlineMs
    // A deadline too far ahead for the timing wheel goes into its furthest slot, and is reinserted when that slot comes
    // due.
    const turn = Math.min(Math.max(Math.floor(deadlineMs / SLOT_MS) + 1, this.#turn), this.#turn + SLOTS - 1)
    const slot = turn % SLOTS
    const first = this.#slots[slot]!
    timed.slot = slot
    timed.earlier = null
    timed.later = first
    if (first !== null) first.earlier = timed
    this.#slots[slot] = timed
    this.#size++
  }

  remove(timed: Timed): void {
    if (timed.slot < 0) return
    if (timed.earlier !== null) timed.earlier.later = timed.later
    else this.#slots[timed.slot] = timed.later
    if (timed.later !== null) timed.later.earlier = timed.earlier
    timed.slot = -1
    timed.earlier = null
    timed.later = null
    this.#size--
  }

  /**
   * Expires the items whose deadline has passed. While any item is pending, call this about once per {@link SLOT_MS}
   * ms.
   */
  advance(nowMs: number): void {
    const end = Math.floor(nowMs / SLOT_MS)
    if (end - this.#turn >= SLOTS) this.#turn = end - SLOTS + 1
    for (; this.#turn <= end; this.#turn++) {
      const slot = this.#turn % SLOTS
      for (let timed = this.#slots[slot]!; timed !== null; timed = this.#slots[slot]!) {
        this.remove(timed)
        if (timed.deadlineMs <= nowMs) timed.expired(nowMs)
        else this.#later.push(timed)
      }
    }
    for (const timed of this.#later.splice(0)) this.add(timed, timed.deadlineMs)
  }

  readonly #later: Timed[] = []
}

export { SLOT_MS as DEADLINE_STEP_MS }
