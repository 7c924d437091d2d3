/**
 * The timeline maps cluster time to civil time. It is a list of segments, each of which lasts until the next begins:
 *
 *     civil time
 *         |            /     a step: the power was off, or NTP corrected an old date
 *         |           :
 *         |     _.--'        a slew: civil time was ahead, and runs 10% slow
 *         |   /
 *         +---------------- cluster time
 *
 * The mapping never decreases. The first segment also covers all earlier times, and the last runs at full speed.
 * Everything here is pure. Use `civil-time.ts` to convert a time.
 */

export interface Segment {
  /** The cluster time at which the segment begins. */
  readonly fromMs: number
  /** The civil time at `fromMs`. */
  readonly civilMs: number
  /** Microseconds of civil time per millisecond of cluster time: 1,000, {@link SLEW_RATE}, or 0 in a span without events. */
  readonly rate: number
  /** The rank of the cluster's clock when the segment was added. The rank changes when all machines reboot. */
  readonly rank: number
}

export type Timeline = readonly Segment[]

export const FULL_RATE = 1_000
export const SLEW_RATE = 900
/** Maximum segments, which keeps a timeline within the size of a metadata record. Beyond it, the oldest are merged. */
export const SEGMENTS_MAX = 1_024

/** Returns a timeline on which civil time is always `offsetMs` ahead of cluster time. */
export function constantTimeline(offsetMs: number): Timeline {
  return [{ fromMs: 0, civilMs: offsetMs, rate: FULL_RATE, rank: 0 }]
}

/** Returns how far civil time is ahead of cluster time at the start of a segment. */
export function offsetOf({ fromMs, civilMs }: Segment): number {
  return civilMs - fromMs
}

/** Returns the civil time, in microseconds, at which a millisecond of cluster time begins. */
export function civilMicrosAt(timeline: Timeline, clusterMs: number): number {
  const { fromMs, civilMs, rate } = segmentAt(timeline, clusterMs)
  return civilMs * 1_000 + (Math.floor(clusterMs) - fromMs) * rate
}

export function civilMsAt(timeline: Timeline, clusterMs: number): number {
  const { fromMs, civilMs, rate } = segmentAt(timeline, clusterMs)
  const elapsedMs = Math.floor(clusterMs) - fromMs
  return civilMs + (rate === FULL_RATE ? elapsedMs : Math.floor((elapsedMs * rate) / 1_000))
}

/** Returns the first millisecond of cluster time that begins at or after a civil time. Inside a gap, that is its end. */
export function clusterMsAt(timeline: Timeline, civilMs: number, micros = 0): number {
  let at = timeline.length - 1
  while (at > 0 && timeline[at]!.civilMs - civilMs >= micros / 1_000) at--
  const segment = timeline[at]!
  const elapsedMs = civilMs - segment.civilMs
  const spanMs =
    segment.rate === FULL_RATE
      ? Math.ceil(elapsedMs) + Math.ceil(micros / 1_000)
      : Math.ceil((elapsedMs * 1_000 + micros) / segment.rate)
  return Math.min(segment.fromMs + spanMs, timeline[at + 1]?.fromMs ?? Number.POSITIVE_INFINITY)
}

/** Searches from the end, because most conversions are of recent times. */
function segmentAt(timeline: Timeline, clusterMs: number): Segment {
  let at = timeline.length - 1
  while (at > 0 && timeline[at]!.fromMs > clusterMs) at--
  return timeline[at]!
}

/** Returns the stored form of a timeline: `[fromMs, civilMs, rate, rank]` for each segment. */
export function timelineToJson(timeline: Timeline): number[][] {
  return timeline.map(({ fromMs, civilMs, rate, rank }) => [fromMs, civilMs, rate, rank])
}

/** Returns null unless `json` is a stored timeline that keeps order. */
export function timelineFromJson(json: unknown): Timeline | null {
  if (!Array.isArray(json) || json.length > SEGMENTS_MAX) return null
  const timeline: Segment[] = []
  for (const row of json) {
    if (!Array.isArray(row) || row.length < 4 || !row.every(Number.isSafeInteger)) return null
    const [fromMs, civilMs, rate, rank] = row as [number, number, number, number]
    const last = timeline.at(-1)
    if (rate < 0 || rate > FULL_RATE || (last === undefined && rate !== FULL_RATE)) return null
    if (last !== undefined && (fromMs <= last.fromMs || civilMs < civilMsAt(timeline, fromMs))) return null
    timeline.push({ fromMs, civilMs, rate, rank })
  }
  return timeline.at(-1)?.rate === FULL_RATE ? timeline : null
}
