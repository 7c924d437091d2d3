import type { Clock } from '../../base/time/clock.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import { compareEpochs } from '../range/boundary.ts'
import type { KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'
import {
  decodeRangeReport,
  decodeStoreReport,
  encodeRangeReport,
  encodeStoreReport,
  type RangeLeaderReport,
  type StoreStateReport,
} from './store-report-codec.ts'

/**
 * The status that a range's leader has gossiped, with two ages in ms as seen by this node. `changedForMs` is the time
 * since the range's boundaries or replicas changed, and `ledForMs` since its leader changed.
 */
export interface ReportedRange extends RangeLeaderReport {
  leader: NodeId
  changedForMs: number
  ledForMs: number
}

interface ChangeTimes {
  epoch: string
  term: number
  changedMs: number
  ledMs: number
}

interface PublishedReport {
  report: RangeLeaderReport
  publishedMs: number
  /**
   * The time at which this node first reported the range's latest election, split or merge. For a short time after
   * that, it gossips the range's status more often.
   */
  sinceMs: number
}

const RANGE = 'range/'
const STORE = 'store'
/**
 * The minimum interval in ms between a store's non-urgent status reports. It limits traffic, because each report is
 * gossiped to every node.
 */
const REPORT_INTERVAL_MS = 10_000
/**
 * The time in ms needed to measure a range's load after a split, a merge or an election. The balancers wait for that
 * measurement, so the range's status is gossiped more often during this time.
 */
const MEASURING_MS = 10_000
const MEASURING_INTERVAL_MS = 1_000
/** A write load that changes by half, and by this many writes per second, is gossiped at the shorter interval too. */
const SURGE_WRITES = 250
/** In status reports, a replica counts as caught up if it is at most this many Raft log entries behind its leader. */
export const LAG_SMALL = 1_000

/**
 * Gossips and collects each store's status reports about itself and the ranges that it leads. The reports may be stale.
 */
export class StoreReports {
  readonly #keys: Keys
  readonly #clock: Clock
  readonly #own = new Map<string, PublishedReport>()
  readonly #changeTimes = new Map<string, ChangeTimes>()
  readonly #unwatchers: (() => void)[]
  #version = 0
  #ownStore = ''
  #watcher = () => {}
  /**
   * A cache of the latest gossiped report of each range. Null when a report has changed and the cache must be rebuilt.
   */
  #latest: Map<string, { leader: NodeId; report: RangeLeaderReport }> | null = null
  readonly #rangesByKeySpace = new Map<KeySpaceName, RangeDescriptor[]>()

  constructor(keys: Keys, clock: Clock) {
    this.#keys = keys
    this.#clock = clock
    const unwatchRanges = keys.watch(RANGE, () => {
      this.#version++
      this.#latest = null
      this.#rangesByKeySpace.clear()
      this.#watcher()
    })
    this.#unwatchers = [unwatchRanges, keys.watch(STORE, () => this.#version++)]
  }

  /** A number that changes whenever any node's report on its store or on a range changes. */
  get version(): number {
    return this.#version
  }

  /**
   * Calls `watcher` whenever a status report changes. There can be only one watcher. Returns a function that removes
   * it.
   */
  watch(watcher: () => void): () => void {
    this.#watcher = watcher
    return () => {
      this.#watcher = () => {}
    }
  }

  /** Gossips status reports for the ranges that this store leads, and withdraws its reports for any other range. */
  publishRanges(ranges: readonly RangeLeaderReport[]): void {
    const nowMs = this.#clock.monotonic()
    const led = new Set<string>()
    for (const report of ranges) {
      const { id } = report.descriptor
      led.add(id)
      const published = this.#own.get(id)
      if (published !== undefined && !needsPublishing(published, report, nowMs)) continue
      const continues =
        published?.report.term === report.term &&
        published.report.descriptor.epoch.version === report.descriptor.epoch.version
      this.#own.set(id, { report, publishedMs: nowMs, sinceMs: continues ? published.sinceMs : nowMs })
      this.#keys.set(RANGE + id, encodeRangeReport(report))
    }
    for (const id of [...this.#own.keys()]) {
      if (led.has(id)) continue
      this.#own.delete(id)
      this.#keys.delete(RANGE + id)
    }
  }

  publishStore(store: StoreStateReport): void {
    // Round the free disk space to 64 MiB. Otherwise every write would change the store's status report, and it would
    // be gossiped again every second.
    const rounded = { ...store, freeBytes: Math.floor(store.freeBytes / 2 ** 26) * 2 ** 26 }
    const serialized = JSON.stringify(rounded)
    if (serialized === this.#ownStore) return
    this.#ownStore = serialized
    this.#keys.set(STORE, encodeStoreReport(rounded))
  }

  /**
   * Returns the status report that a node has gossiped about its store, or null if there is none or its format is
   * unknown.
   */
  store(host: NodeId): StoreStateReport | null {
    const bytes = this.#keys.get(host, STORE)
    return bytes === null ? null : decodeStoreReport(bytes)
  }

  /** Returns the nodes that have gossiped a status report about their store. */
  stores(): NodeId[] {
    return this.#keys.entries(STORE).map(({ host }) => host)
  }

  /** Returns all ranges of a key space that have a leader. The array stays the same until something changes. */
  rangesOf(keySpace: KeySpaceName): readonly RangeDescriptor[] {
    let known = this.#rangesByKeySpace.get(keySpace)
    if (known === undefined) {
      known = [...this.#ranges().values()]
        .map(({ report }) => report.descriptor)
        .filter((descriptor) => descriptor.service === keySpace)
      this.#rangesByKeySpace.set(keySpace, known)
    }
    return known
  }

  /** Returns the gossiped descriptor of a range if that is newer than `known`, and otherwise `known`. */
  newest(known: RangeDescriptor): RangeDescriptor {
    const gossiped = this.#ranges().get(known.id)?.report.descriptor
    return gossiped !== undefined && compareEpochs(gossiped, known) > 0 ? gossiped : known
  }

  /** Returns the node that has reported leading the range in the highest term, or null. */
  leaderOf(range: string): NodeId | null {
    return this.#ranges().get(range)?.leader ?? null
  }

  /**
   * Returns the gossiped status of every range, for the balancers. Call it regularly, because the age of a change of
   * leader, boundaries or replicas counts from the first call that sees it.
   */
  ranges(): ReportedRange[] {
    const nowMs = this.#clock.monotonic()
    const reported = [...this.#ranges().entries()].map(([id, { leader, report }]) => {
      const { changedMs, ledMs } = this.#trackChanges(id, report, nowMs)
      return { ...report, leader, changedForMs: nowMs - changedMs, ledForMs: nowMs - ledMs }
    })
    for (const id of this.#changeTimes.keys()) if (!this.#ranges().has(id)) this.#changeTimes.delete(id)
    return reported
  }

  stop(): void {
    for (const unwatch of this.#unwatchers) unwatch()
  }

  #ranges(): Map<string, { leader: NodeId; report: RangeLeaderReport }> {
    if (this.#latest !== null) return this.#latest
    const reported = new Map<string, { leader: NodeId; report: RangeLeaderReport }>()
    for (const { host, value } of this.#keys.entries(RANGE)) {
      const report = decodeRangeReport(value)
      if (report === null) continue
      const { id } = report.descriptor
      const known = reported.get(id)
      // A former leader may still be gossiping a report on this range. Use the report with the highest Raft term.
      if (known === undefined || known.report.term < report.term) reported.set(id, { leader: host, report })
    }
    this.#latest = reported
    return reported
  }

  #trackChanges(id: string, { descriptor, term }: RangeLeaderReport, nowMs: number): ChangeTimes {
    const { version, confVersion } = descriptor.epoch
    const epoch = `${version}/${confVersion}`
    const memory = this.#changeTimes.getOrInsert(id, { epoch, term, changedMs: nowMs, ledMs: nowMs })
    if (memory.epoch !== epoch) Object.assign(memory, { epoch, changedMs: nowMs })
    if (memory.term !== term) Object.assign(memory, { term, ledMs: nowMs })
    return memory
  }
}

/**
 * True if a range's new report should be gossiped now. A change that affects replica placement is published
 * immediately. Changes in size and load are rate limited.
 */
function needsPublishing(published: PublishedReport, now: RangeLeaderReport, nowMs: number): boolean {
  const { report: before, publishedMs, sinceMs } = published
  const epoch = ({ descriptor: { epoch } }: RangeLeaderReport) => `${epoch.version}/${epoch.confVersion}`
  if (epoch(before) !== epoch(now) || before.term !== now.term || before.busy !== now.busy) return true
  if (caughtUp(before) !== caughtUp(now)) return true
  const isUrgent = nowMs - sinceMs < MEASURING_MS || differs(before.writeLoad, now.writeLoad, SURGE_WRITES, 0.5)
  if (nowMs - publishedMs < (isUrgent ? MEASURING_INTERVAL_MS : REPORT_INTERVAL_MS)) return false
  return (
    differs(before.sizeBytes, now.sizeBytes, 2 ** 20, 0.25) ||
    differs(before.writeLoad, now.writeLoad, 10, 0.05) ||
    // Always gossip a drop of the write load to zero. Otherwise an idle range would keep advertising its last load,
    // which could prevent it from being merged.
    (Math.round(before.writeLoad) > 0 && Math.round(now.writeLoad) === 0) ||
    differs(before.queryLoad, now.queryLoad, 50, 0.25) ||
    (before.middleKey === null) !== (now.middleKey === null) ||
    (before.splitHint === null) !== (now.splitHint === null)
  )
}

function caughtUp({ lag }: RangeLeaderReport): string {
  return Object.entries(lag)
    .map(([store, entries]) => `${store} ${entries <= LAG_SMALL}`)
    .sort()
    .join()
}

/**
 * True if a value has changed significantly. The change must exceed both the absolute amount `least` and `fraction`
 * times the old value.
 */
function differs(before: number, now: number, least: number, fraction: number): boolean {
  return Math.abs(before - now) > Math.max(least, before * fraction)
}
