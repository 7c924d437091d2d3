import { compareBytes } from '../../engine/bytes.ts'
import type { Bounds } from '../../engine/engine.ts'
import { cutAt } from '../../range/boundary.ts'

/**
 * A busy range is split at the median of a sample of the keys that recent commands used. This is the size of that
 * sample. One command in `commandsPerKey` is sampled, so it covers the last 8,192 commands. With this size, each half
 * gets 50 % of the load, with a standard error of 3 percentage points.
 */
const KEYS_KEPT = 256
export const SAMPLING = { commandsPerKey: 32 }
/** Minimum number of sampled command keys needed to suggest a key at which to split a busy range. */
const KEYS_MIN = 16
/** A split must leave at least this fraction of the load on each side. */
const SIDE_FRACTION_MIN = 0.2

/** Counts a range's requests and samples their keys, for load-based splitting. */
export class LoadStats {
  /** The number of write commands that this range replica has accepted since it was opened. */
  commands = 0
  queries = 0
  /** The number of write commands that this range replica has rejected since it was opened. */
  refused = 0
  readonly #keys: Uint8Array[] = []
  #at = 0
  #until = SAMPLING.commandsPerKey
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
    for (this.#until -= keys.length; this.#until <= 0; this.#until += SAMPLING.commandsPerKey) {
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
      (start === undefined || compareBytes(key, start) >= 0) && (end === undefined || compareBytes(key, end) < 0)
    const keys = this.#keys.filter(inside).sort(compareBytes)
    if (keys.length < KEYS_MIN) return null
    // A few keys may get all commands, as the partitions of a stream do. Split before or after the run of samples that
    // equal the median, whichever is nearer to the middle.
    const median = keys[keys.length >>> 1]!
    const before = keys.findIndex((key) => compareBytes(key, median) === 0)
    const after = keys.findLastIndex((key) => compareBytes(key, median) === 0) + 1
    const at = before >= keys.length - after ? before : after
    return Math.min(at, keys.length - at) < keys.length * SIDE_FRACTION_MIN ? null : keys[at]!
  }
}
