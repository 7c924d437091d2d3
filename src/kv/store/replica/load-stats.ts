import { compareBytes } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import { cutAt } from '../../range/boundary.ts'

/**
 * The number of recent command keys that are kept to choose where to split a busy range. One key is sampled per
 * `COMMANDS_PER_KEY` commands, so the sample covers the last 8,192 commands. A split at the median key gives each side
 * 50 % of the load, with a standard error of 3 percentage points.
 */
const KEYS_KEPT = 256
const COMMANDS_PER_KEY = 32
/** Minimum number of sampled command keys needed to suggest a key at which to split a busy range. */
const KEYS_MIN = 16

/** Counts a range's requests and samples their keys, for load-based splitting. */
export class LoadStats {
  /** The number of write commands that this range replica has accepted since it was opened. */
  commands = 0
  queries = 0
  /** The number of write commands that this range replica has rejected since it was opened. */
  refused = 0
  readonly #keys: Uint8Array[] = []
  #at = 0
  #until = COMMANDS_PER_KEY
  /** The cached split key that {@link middle} last computed. It is valid until another command's key is sampled. */
  #cached: { bounds: Bounds; middle: Uint8Array | null } | null = null

  /**
   * Records `count` accepted commands, and samples their keys to find a split point for a busy range. `keys` has one
   * key per command. It is empty for internal commands.
   */
  noteCommands(count: number, keys: readonly Uint8Array[]): void {
    this.commands += count
    for (this.#until -= keys.length; this.#until <= 0; this.#until += COMMANDS_PER_KEY) {
      // Copy the key: it may be a view that keeps a whole network frame alive.
      this.#keys[this.#at] = new Uint8Array(cutAt(keys[keys.length - 1 + this.#until]!))
      this.#at = (this.#at + 1) % KEYS_KEPT
      this.#cached = null
    }
  }

  /**
   * Returns a split key with about half of the sampled commands on each side. Returns null if there are too few samples
   * or one key dominates. All data stored under one command's key stays on the same side of the split.
   */
  middle(bounds: Bounds): Uint8Array | null {
    if (this.#cached?.bounds !== bounds) this.#cached = { bounds, middle: this.#median(bounds) }
    return this.#cached.middle
  }

  #median({ start, end }: Bounds): Uint8Array | null {
    const inside = (key: Uint8Array) =>
      (start === undefined || compareBytes(key, start) > 0) && (end === undefined || compareBytes(key, end) < 0)
    const keys = this.#keys.filter(inside).sort(compareBytes)
    if (keys.length < KEYS_MIN) return null
    const middle = keys[keys.length >>> 1]!
    // If the median key equals the smallest key, at least half of the sampled commands use that one key. A split there
    // would leave no load on the left side, so suggest none.
    return compareBytes(middle, keys[0]!) <= 0 ? null : middle
  }
}
