import { compareBytes } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import { cutAt } from '../../range/boundary.ts'

/**
 * A busy range is split at the median of a sample of the keys that recent commands used. This is the size of that
 * sample. One command in `COMMANDS_PER_KEY` is sampled, so it covers the last 8,192 commands. With this size, each half
 * gets 50 % of the load, with a standard error of 3 percentage points.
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
  /**
   * The cached key at which to split the range. It is computed from a sample of the keys of commands, and is valid
   * until that sample changes.
   */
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
   * Returns a key at which to split the range so that each half gets about half of the load. Returns null if there are
   * too few samples, or if one key gets most of the load. The split never separates records that belong together, such
   * as those of one session.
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
    // Do not split a busy range if the median of its sampled keys is also the smallest. That one key then gets at least
    // half of the load, and the left half would get none.
    return compareBytes(middle, keys[0]!) <= 0 ? null : middle
  }
}
