import type { RangeView } from '../balance/index.ts'
import { compareBytes, within } from '../engine/bytes.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { RangeStats } from '../store/health/metrics.ts'

/** A range's commands and queries per second. */
export type Load = Pick<RangeView, 'writeLoad' | 'queryLoad'>

interface Measurement {
  term: number
  version: number
  startMs: number
  atMs: number
  taken: RangeStats['taken']
  mean: Load
  /**
   * The load to report for the range during the first {@link WARM_UP_MS} of measuring it, when there is too little data
   * for a real value.
   */
  estimate: Load
}

interface History extends Load {
  descriptor: RangeDescriptor
  seenMs: number
  resizedMs: number
  /**
   * The range's recent history is divided into time periods. This holds the highest loads of each period, oldest
   * first.
   */
  peaks: ({ startMs: number } & Load)[]
}

/** The time constant of the moving average of a range's load. */
const LOAD_MS = 5_000
const WARM_UP_MS = 3_000
/**
 * Each range's leader reports the range's status, but that report is briefly missing at every leader change. So a
 * range's load history is kept for this long after its report disappears.
 */
const KEEP_MS = 60_000
/** A range's peak load is tracked over a sliding time window, which is divided into this many periods. */
const PEAK_PERIODS = 4
const IDLE: Load = { writeLoad: 0, queryLoad: 0 }

/**
 * Measures the load of the ranges that this store leads, and remembers the reported load of all ranges. A range's
 * measurement restarts after a leader change, a split or a merge. It starts from the last reported load instead of
 * zero. Otherwise a busy range would look idle, and the balancers would move more load to its stores.
 */
export class LoadMeter {
  readonly #measurements = new Map<string, Measurement>()
  readonly #histories = new Map<string, History>()

  /** Updates and returns the load of a range that this store leads. */
  measure({ descriptor, term, taken }: Pick<RangeStats, 'descriptor' | 'term' | 'taken'>, nowMs: number): Load {
    const { version } = descriptor.epoch
    let current = this.#measurements.get(descriptor.id)
    if (current?.term !== term || current.version !== version) {
      current = { term, version, startMs: nowMs, atMs: nowMs, taken, mean: IDLE, estimate: this.#estimate(descriptor) }
      this.#measurements.set(descriptor.id, current)
    }
    const ms = nowMs - current.atMs
    if (ms > 0) {
      const weight = Math.min(1, ms / Math.min(LOAD_MS, nowMs - current.startMs))
      const mean = (last: number, count: number) => last + ((count * 1_000) / ms - last) * weight
      current.mean = {
        writeLoad: mean(current.mean.writeLoad, taken.commands - current.taken.commands),
        queryLoad: mean(current.mean.queryLoad, taken.queries - current.taken.queries),
      }
      current.atMs = nowMs
      current.taken = taken
    }
    return nowMs - current.startMs < WARM_UP_MS ? current.estimate : current.mean
  }

  /**
   * Records a range's reported load. Returns the peak loads over at least the last `windowMs`, and the time since
   * the range's boundaries last changed.
   */
  observe(
    { descriptor, writeLoad, queryLoad }: Pick<RangeView, 'descriptor'> & Load,
    nowMs: number,
    windowMs: number,
  ): { peakWriteLoad: number; peakQueryLoad: number; resizedForMs: number } {
    const before = this.#histories.get(descriptor.id)
    const same = before?.descriptor.epoch.version === descriptor.epoch.version
    const resizedMs = same ? before.resizedMs : nowMs
    const periodMs = windowMs / PEAK_PERIODS
    const peaks = same ? before.peaks.filter(({ startMs }) => nowMs - startMs < windowMs + periodMs) : []
    const latest = peaks.at(-1)
    if (latest === undefined || nowMs - latest.startMs >= periodMs) peaks.push({ startMs: nowMs, writeLoad, queryLoad })
    else {
      latest.writeLoad = Math.max(latest.writeLoad, writeLoad)
      latest.queryLoad = Math.max(latest.queryLoad, queryLoad)
    }
    this.#histories.set(descriptor.id, { descriptor, writeLoad, queryLoad, seenMs: nowMs, resizedMs, peaks })
    return {
      peakWriteLoad: Math.max(...peaks.map((peak) => peak.writeLoad)),
      peakQueryLoad: Math.max(...peaks.map((peak) => peak.queryLoad)),
      resizedForMs: nowMs - resizedMs,
    }
  }

  /**
   * Drops the load measurements of ranges that this store no longer leads (`led` holds those that it does). Also drops
   * the load histories of ranges that no longer exist.
   */
  prune(led: ReadonlySet<string>, nowMs: number): void {
    for (const id of this.#measurements.keys()) if (!led.has(id)) this.#measurements.delete(id)
    for (const [id, { seenMs }] of this.#histories) if (nowMs - seenMs > KEEP_MS) this.#histories.delete(id)
  }

  /**
   * Estimates a range's load from its last report. If the range has split since then, each half is assumed to have half
   * of that load.
   */
  #estimate({ id, service, start, end }: RangeDescriptor): Load {
    const own = this.#histories.get(id)
    if (own !== undefined) return scaled(own, end !== undefined && within(end, own.descriptor) ? 0.5 : 1)
    if (start === undefined) return IDLE
    // Assume that a range that was just split off has half of its parent's load. If the parent's recorded key interval
    // still contains the new range, that record predates the split and must be halved. Otherwise it is already halved.
    for (const other of this.#histories.values()) {
      const { descriptor } = other
      if (descriptor.service !== service) continue
      if (within(start, descriptor)) return scaled(other, 0.5)
      if (descriptor.end !== undefined && compareBytes(descriptor.end, start) === 0) return scaled(other, 1)
    }
    return IDLE
  }
}

function scaled({ writeLoad, queryLoad }: Load, factor: number): Load {
  return { writeLoad: writeLoad * factor, queryLoad: queryLoad * factor }
}
