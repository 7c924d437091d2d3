import type { Clock } from '../base/clock.ts'
import { TenantFairQueue } from '../base/fair-queue.ts'

/** The time that tenants' requests may use in one iteration of the event loop, plus the step that exceeds it. */
export const SLICE_MS = 5
/** Maximum turns in one iteration of the event loop. */
const TURNS_MAX = 64

/** Shares the event loop: tenants take turns round-robin, and I/O runs after each time slice. */
export class Turns {
  readonly #clock: Clock
  readonly #waiting = new TenantFairQueue<{ tenant: string; resume(): void }>()
  #scheduled = 0
  #sliceEndMs: number | null = null

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Resolves when it is the tenant's turn. */
  next(tenant: string): Promise<void> {
    return new Promise((resume) => {
      this.#waiting.push({ tenant, resume })
      if (this.#scheduled === 0) this.#schedule()
      else if (this.#sliceEndMs === null && this.#scheduled < TURNS_MAX) this.#addTurn()
    })
  }

  #schedule(): void {
    this.#sliceEndMs = null
    while (this.#scheduled < Math.min(this.#waiting.count, TURNS_MAX)) this.#addTurn()
  }

  /** Each turn is its own immediate. Node runs the resumed code between two of them, so the next one sees its cost. */
  #addTurn(): void {
    this.#scheduled++
    setImmediate(() => {
      const nowMs = this.#clock.monotonic()
      this.#sliceEndMs ??= nowMs + SLICE_MS
      if (nowMs < this.#sliceEndMs) this.#waiting.take().resume()
      if (--this.#scheduled === 0) this.#schedule()
    })
  }
}
