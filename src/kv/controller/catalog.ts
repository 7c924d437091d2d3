import type { Clock } from '../../base/time/clock.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import { compareStarts, overlaps, subtract } from '../engine/bytes.ts'
import type { Bounds } from '../engine/engine.ts'
import { compareEpochs } from '../range/boundary.ts'
import type { KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'
import { decodeDescriptor, encodeDescriptor } from '../range/schema.ts'

export interface CatalogOptions {
  keys: Pick<Keys, 'set' | 'delete' | 'entries'>
  /** Returns the key spaces that have ranges. */
  keySpaces(): readonly KeySpaceName[]
  /**
   * Returns the ranges of a key space that a live leader advertises by gossip. The same array is returned until one of
   * them changes.
   */
  advertised(keySpace: KeySpaceName): readonly RangeDescriptor[]
  /** The replicas in this node's store. */
  local(): RangeDescriptor[]
  /** The first ranges of new key spaces, which may not have elected a leader yet. Default: none. */
  starting?(): RangeDescriptor[]
  clock: Clock
}

/** The part of the key space for which no leader is known. */
export interface Leaderless {
  /** The newest known descriptor of each range that has no leader. It may be out of date. */
  ranges: RangeDescriptor[]
  /**
   * The key spaces (such as `inbox`) that have keys for which no range is known. That happens when all replicas of a
   * range are down.
   */
  gaps: KeySpaceName[]
}

/** The prefix of the gossip keys that advertise ranges without a leader. */
const LEADERLESS = 'leaderless/'
/** If a range has no leader for longer than this, the cause is assumed to be more than an ordinary election. */
const ELECTION_MS = 3_000
/**
 * Maximum number of leaderless ranges that one node advertises by gossip. Any further ones are reported as gaps in the
 * key space.
 */
const ADVERTISED_MAX = 256

/**
 * Identifies the ranges that have no leader. Only leaders gossip their ranges, so a leaderless one appears merely as a
 * gap in the key space. The gap is identified from earlier gossip, from this node's replicas, and from reports by other
 * nodes' replicas.
 */
export class RangeCatalog {
  readonly #options: CatalogOptions
  readonly #keySpaces = new Map<KeySpaceName, Coverage>()
  /** When each range was first seen without a leader, in monotonic ms. */
  #sinceMs = new Map<string, number>()
  /**
   * The leaderless ranges that this node has advertised by gossip, each with the range epoch (version of its boundaries
   * and replica set) that was advertised.
   */
  readonly #published = new Map<string, string>()

  constructor(options: CatalogOptions) {
    this.#options = options
  }

  leaderless(): Leaderless {
    const result: Leaderless = { ranges: [], gaps: [] }
    let replicas: RangeDescriptor[] | null = null
    for (const keySpace of this.#options.keySpaces()) {
      const coverage = this.#coverage(keySpace)
      let { holes } = coverage
      if (holes.length === 0) continue
      replicas ??= [...this.#options.local(), ...this.#reported(), ...(this.#options.starting?.() ?? [])]
      const taken = new Set(coverage.advertised.map(({ id }) => id))
      const candidates = [...coverage.lastSeen.values(), ...replicas.filter((range) => range.service === keySpace)]
      for (const range of candidates.sort((a, b) => compareEpochs(b, a))) {
        if (taken.has(range.id) || !holes.some((hole) => overlaps(hole, range))) continue
        taken.add(range.id)
        holes = holes.flatMap((hole) => subtract(hole, [range]))
        result.ranges.push(range)
      }
      if (holes.length > 0) result.gaps.push(keySpace)
    }
    return result
  }

  /** Whether the range has been without a leader for longer than an election takes. */
  isStuck(range: string): boolean {
    const sinceMs = this.#sinceMs.get(range)
    return sinceMs !== undefined && this.#options.clock.monotonic() - sinceMs >= ELECTION_MS
  }

  /**
   * Returns true if the only gaps in a key space, as seen in gossip, come from recent range splits. Such a
   * gap is not a fault: a range that a split created is gossiped only after its first election.
   */
  isSplitting(keySpace: KeySpaceName): boolean {
    const { holes, splitOff } = this.#coverage(keySpace)
    const nowMs = this.#options.clock.monotonic()
    const recent = splitOff.filter(({ sinceMs }) => nowMs - sinceMs < ELECTION_MS)
    return holes.length > 0 && holes.every((hole) => subtract(hole, recent).length === 0)
  }

  /**
   * Advertises by gossip the local replicas of ranges that have had no leader for longer than an election takes. Call
   * it periodically.
   */
  tick(): void {
    const { keys, local, clock } = this.#options
    const nowMs = clock.monotonic()
    this.#sinceMs = new Map(this.leaderless().ranges.map(({ id }) => [id, this.#sinceMs.get(id) ?? nowMs]))
    const stuck = this.#sinceMs.size === 0 ? [] : local().filter(({ id }) => this.isStuck(id))
    const wanted = new Map(stuck.slice(0, ADVERTISED_MAX).map((range) => [range.id, range]))
    for (const id of this.#published.keys()) {
      if (wanted.has(id)) continue
      this.#published.delete(id)
      keys.delete(LEADERLESS + id)
    }
    for (const [id, range] of wanted) {
      const epoch = `${range.epoch.version}/${range.epoch.confVersion}`
      if (this.#published.get(id) === epoch) continue
      this.#published.set(id, epoch)
      // Advertise only the range's voters by gossip, not its learners. There may be a learner on every node, and
      // learners do not count towards a quorum.
      const replicas = range.replicas.filter(({ role }) => role === 'voter')
      keys.set(LEADERLESS + id, encodeDescriptor({ ...range, replicas }))
    }
  }

  #coverage(keySpace: KeySpaceName): Coverage {
    const advertised = this.#options.advertised(keySpace)
    const before = this.#keySpaces.get(keySpace)
    if (before?.advertised === advertised) return before
    const holes = subtract({}, advertised.toSorted(compareStarts))
    const lastSeen = new Map(holes.length === 0 ? [] : before?.lastSeen)
    const sinceMs = this.#options.clock.monotonic()
    const splitOff = (before?.splitOff ?? []).filter((part) => sinceMs - part.sinceMs < ELECTION_MS)
    for (const range of advertised) {
      const former = lastSeen.get(range.id)
      if (former !== undefined && former.epoch.version < range.epoch.version) {
        for (const part of subtract(former, [range])) splitOff.push({ ...part, sinceMs })
      }
      lastSeen.set(range.id, range)
    }
    const coverage = { advertised, holes, lastSeen, splitOff }
    this.#keySpaces.set(keySpace, coverage)
    return coverage
  }

  #reported(): RangeDescriptor[] {
    return this.#options.keys.entries(LEADERLESS).flatMap(({ value }) => {
      try {
        return [decodeDescriptor(value)]
      } catch {
        // Another node gossiped that a range has no leader, but the report cannot be decoded, perhaps because that node
        // runs a newer release. Ignore the report. This node then treats the range's keys as belonging to no known
        // range.
        return []
      }
    })
  }
}

interface Coverage {
  advertised: readonly RangeDescriptor[]
  /** The parts of the key space that are not covered by any range that a leader advertises by gossip. */
  holes: Bounds[]
  /**
   * The range descriptors seen in gossip since the last time that every key belonged to a gossiped range. A range that
   * loses its leader vanishes from gossip, and these descriptors then identify it.
   */
  lastSeen: Map<string, RangeDescriptor>
  /**
   * The key intervals that recent splits have moved into new ranges, as seen in gossip. `sinceMs` is the monotonic time
   * at which this node saw the split.
   */
  splitOff: (Bounds & { sinceMs: number })[]
}
