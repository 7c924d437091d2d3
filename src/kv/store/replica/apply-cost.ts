import type { Clock } from '../../../base/time/clock.ts'
import type { ErasedResult } from '../erased-types.ts'

/** The weight that earlier entries keep when another one is measured. */
const DECAY = 0.75
/** However slow the machine is, a batch may have this many commands. */
const COUNT_MIN = 16

/** Measures how long a replica takes to apply entries and commands, so that it can size its batches. */
export class ApplyCost {
  readonly #clock: Pick<Clock, 'monotonic'>
  #startMs = 0
  #ms = 0
  #commands = 0
  #entries = 0

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  begin(): void {
    this.#startMs = this.#clock.monotonic()
  }

  /** Records the time since {@link begin}, in which a log entry was applied. */
  end({ runs }: Pick<ErasedResult, 'runs'>): void {
    let commands = 0
    for (const { responses } of runs) commands += responses.length
    if (commands === 0) return
    this.#ms = this.#ms * DECAY + this.#clock.monotonic() - this.#startMs
    this.#commands = this.#commands * DECAY + commands
    this.#entries = this.#entries * DECAY + 1
  }

  /** The time that a recent entry took, or 0 before the first. */
  get entryMs(): number {
    return this.#entries === 0 ? 0 : this.#ms / this.#entries
  }

  /** Returns how many commands can be applied in `ms`, up to `countMax`. */
  countWithin(ms: number, countMax: number): number {
    if (this.#ms === 0) return countMax
    return Math.min(countMax, Math.max(COUNT_MIN, Math.floor((ms * this.#commands) / this.#ms)))
  }
}
