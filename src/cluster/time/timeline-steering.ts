/**
 * Decides how the timeline follows the wall clocks. It is pure.
 *
 * Cluster time never runs faster than real time for long, so wall clocks that are ahead of civil time show an outage or a
 * corrected date, and are followed immediately. Wall clocks that are behind are probably wrong, and following them would
 * reverse the order of events.
 */
import {
  civilMicrosAt,
  constantTimeline,
  FULL_RATE,
  offsetOf,
  SEGMENTS_MAX,
  type Segment,
  SLEW_RATE,
  type Timeline,
} from '../../base/time/timeline.ts'

/** A reboot advances cluster time by at least this, however short it was. */
export const REBOOT_SKIP_MS = 10_000
/** Civil time may differ from the wall clocks by this much before the timeline changes. */
export const CIVIL_TOLERANCE_MS = 500
/** A wall clock that is further behind civil time than this has a wrong date, and has not merely drifted. */
export const DRIFT_MS_MAX = 60_000
/** How long the wall clocks must be behind before a slew begins: for a drift, and for a larger difference. */
const DRIFT_PATIENCE_MS = 10_000
const SLEW_PATIENCE_MS = 3_600_000
/** The wall clocks must be behind for at least this long before they overrule a date that they showed earlier. */
const OVERRULE_PATIENCE_MS = 600_000
/** A step can be withdrawn without delay while it is younger than this. */
const YOUNG_STEP_MS = 86_400_000
/** A wall clock before 2001 has never been set. */
const SET_CLOCK_MS_MIN = 978_307_200_000

export interface WallReading {
  /** How far the wall clocks are ahead of cluster time. */
  offsetMs: number
  /** The cluster time from which a change applies. No earlier time has to keep its civil time. */
  fromMs: number
  /** True if `fromMs` is the point at which cluster time resumed after all machines had rebooted. */
  isOutage: boolean
  /** How long the wall clocks have been behind civil time without interruption. */
  behindForMs: number
  /** The cluster time at which the cluster was founded. */
  foundedMs: number
  rank: number
}

/**
 * Returns the offset from cluster time that the machines' wall clocks agree on. It differs from `currentMs` only if most
 * clocks differ in the same direction. A minority with an old date has no vote, so that it cannot hide an outage.
 */
export function agreedOffset(offsetsMs: readonly number[], currentMs: number): number {
  const all = [...offsetsMs].sort((a, b) => a - b)
  const upper = all[Math.floor(all.length / 2)]!
  if (upper < currentMs) return upper
  const voters = all.filter((offsetMs) => offsetMs >= currentMs - DRIFT_MS_MAX)
  return Math.max(currentMs, voters[Math.floor((voters.length - 1) / 2)]!)
}

/** Returns the timeline that follows a reading of the wall clocks, or `timeline` itself if it needs no change. */
export function steer(timeline: Timeline, reading: WallReading): Timeline {
  const { offsetMs, fromMs, rank, behindForMs } = reading
  const civilMs = nextCivilMs(timeline, fromMs)
  const leadMs = civilMs - fromMs - offsetMs
  const targetMs = offsetOf(timeline.at(-1)!)
  if (offsetMs > targetMs + CIVIL_TOLERANCE_MS) {
    return extend(timeline, { fromMs, civilMs: Math.max(civilMs, fromMs + offsetMs), rate: FULL_RATE, rank })
  }
  if (leadMs <= CIVIL_TOLERANCE_MS) return timeline
  if (reading.isOutage && leadMs <= REBOOT_SKIP_MS && timeline.at(-1)!.fromMs <= fromMs - leadMs) {
    // The reboot took less time than cluster time skipped, so the end of the skipped span has no events.
    const stopped = { fromMs: fromMs - leadMs, civilMs: civilMs - leadMs, rate: 0, rank }
    return extend(timeline, stopped, { ...stopped, fromMs, rate: FULL_RATE })
  }
  const isDrift = leadMs <= DRIFT_MS_MAX
  const withdrawn = isDrift ? null : withdraw(timeline, reading)
  if (withdrawn !== null) return withdrawn
  const isPatient = behindForMs < (isDrift ? DRIFT_PATIENCE_MS : SLEW_PATIENCE_MS)
  if (isPatient || offsetMs >= targetMs - CIVIL_TOLERANCE_MS || fromMs + offsetMs < SET_CLOCK_MS_MIN) return timeline
  const endMs = fromMs + (leadMs * FULL_RATE) / (FULL_RATE - SLEW_RATE)
  const end = { fromMs: endMs, civilMs: endMs + offsetMs, rate: FULL_RATE, rank }
  return extend(timeline, { fromMs, civilMs, rate: SLEW_RATE, rank }, end)
}

/**
 * Removes the segments that followed a wall clock which has turned out to be ahead, or returns null if that is not
 * evident. This corrects the civil times of their events. Keeping them would leave civil time ahead permanently.
 */
function withdraw(timeline: Timeline, reading: WallReading): Timeline | null {
  const { offsetMs, fromMs, rank, behindForMs } = reading
  const begun = timeline.filter((segment, at) => at === 0 || segment.fromMs <= fromMs)
  const kept = begun.slice(0, begun.findLastIndex((each) => offsetOf(each) <= offsetMs + CIVIL_TOLERANCE_MS) + 1)
  const step = begun[kept.length]
  if (step === undefined) return null
  const ageMs = fromMs - (kept.length === 0 ? reading.foundedMs : step.fromMs)
  const isOverruled = behindForMs >= Math.max(OVERRULE_PATIENCE_MS, ageMs / 2) && fromMs + offsetMs >= SET_CLOCK_MS_MIN
  const last = kept.at(-1)
  if (last === undefined) return isOverruled ? constantTimeline(offsetMs) : null
  // A clock that goes back at a reboot has lost its date. One that is set back while it runs is being corrected.
  const undoesMost = offsetMs - offsetOf(last) < offsetOf(step) - offsetMs
  if (!isOverruled && !(undoesMost && step.rank === rank && ageMs < YOUNG_STEP_MS)) return null
  if (last.rate === FULL_RATE && offsetMs <= offsetOf(last) + CIVIL_TOLERANCE_MS) return kept
  const civilMs = Math.max(nextCivilMs(kept, step.fromMs), step.fromMs + offsetMs)
  return extend(kept, { fromMs: step.fromMs, civilMs, rate: FULL_RATE, rank })
}

/** Returns the earliest civil time at which a segment may begin. A slew can end between two milliseconds. */
function nextCivilMs(timeline: Timeline, fromMs: number): number {
  return Math.ceil(civilMicrosAt(timeline, fromMs) / 1_000)
}

/** Appends segments, in place of those that begin at the same time or later. */
function extend(timeline: Timeline, ...added: Segment[]): Timeline {
  const all = [...timeline.filter(({ fromMs }) => fromMs < added[0]!.fromMs), ...added]
  while (all.length > SEGMENTS_MAX || all[0]!.rate !== FULL_RATE) all.shift()
  return all
}
