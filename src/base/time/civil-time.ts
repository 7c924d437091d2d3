/**
 * Converts between cluster time, which orders events and measures durations, and civil time, which is what a correct
 * wall clock showed. Every time that enters or leaves the broker passes through this module. See docs/operations/availability.md#clocks.
 */

import { BrokerError } from '../errors.ts'
import { type Clock, formatUnixMs, within } from './clock.ts'
import { hlcToMs } from './hlc.ts'
import { civilMicrosAt, civilMsAt, clusterMsAt, constantTimeline, SLEW_RATE, type Timeline } from './timeline.ts'

declare const timeBase: unique symbol

/** Civil time in ms since 1970. Only a conversion or {@link asCivil} produces one. */
export type CivilMs = number & { readonly [timeBase]: 'civil' }
/** Cluster time in ms. It accepts a plain number, such as a stored time or `clock.now()`, but no {@link CivilMs}. */
export type ClusterMs = number & { readonly [timeBase]?: 'cluster' }

/** A clock without a timeline, such as the system's, already shows civil time. */
export type TimeSource = Pick<Clock, 'now' | 'civil'>

/** The civil times of consecutive milliseconds of cluster time that can have events differ by at least this. */
export const MICROS_PER_MS_MIN = SLEW_RATE

/** Maximum time for which a request waits until conversions are final. */
const SETTLE_MS_MAX = 10_000

const IDENTITY = constantTimeline(0)

/** Marks a time that a user or another system gave, or that was stored as civil time. */
export function asCivil(unixMs: number): CivilMs {
  return unixMs as CivilMs
}

/** Returns the civil time of an event. The result is the same on every node and at every later time. */
export function toCivil(clock: TimeSource, timeMs: ClusterMs): CivilMs {
  return civilMsAt(timelineOf(clock), timeMs) as CivilMs
}

/** Returns the first cluster time whose civil time is at least `time`. A time inside a gap means the end of the gap. */
export function toCluster(clock: TimeSource, time: CivilMs): ClusterMs {
  return Math.max(0, clusterMsAt(timelineOf(clock), time))
}

export function civilNow(clock: TimeSource): CivilMs {
  return toCivil(clock, clock.now())
}

/** Returns the civil time of a hybrid logical timestamp, such as a message's. */
export function civilOfTimestamp(clock: TimeSource, timestamp: number): CivilMs {
  return toCivil(clock, hlcToMs(timestamp))
}

/**
 * Returns the civil time in Unix microseconds at which a millisecond of cluster time begins. Adding less than
 * {@link MICROS_PER_MS_MIN} to it keeps the positions within that millisecond apart from those of the next.
 */
export function toCivilMicros(clock: TimeSource, timeMs: ClusterMs): number {
  return civilMicrosAt(timelineOf(clock), timeMs)
}

/**
 * Inverts {@link toCivilMicros}: returns the millisecond of cluster time that contains `unixMicros`, and the microseconds
 * since its start. A time inside a gap means the end of the gap.
 */
export function fromCivilMicros(clock: TimeSource, unixMicros: number): { timeMs: ClusterMs; micros: number } {
  const timeline = timelineOf(clock)
  const nextMs = clusterMsAt(timeline, Math.floor(unixMicros / 1_000), (unixMicros % 1_000) + 1)
  const micros = unixMicros - civilMicrosAt(timeline, nextMs - 1)
  if (nextMs <= 0) return { timeMs: 0, micros: 0 }
  return micros >= 0 && micros < 1_000 ? { timeMs: nextMs - 1, micros } : { timeMs: nextMs, micros: 0 }
}

/** Formats a time as ISO 8601 in UTC. */
export function formatCivil(time: CivilMs): string {
  return formatUnixMs(time)
}

/** Formats the civil time of an event as ISO 8601 in UTC. */
export function formatEventTime(clock: TimeSource, timeMs: ClusterMs): string {
  return formatCivil(toCivil(clock, timeMs))
}

/**
 * Returns null if conversions are final, and otherwise a promise that resolves when they are. After all machines have
 * rebooted, a node converts by its own wall clock until the cluster has recorded the length of the outage.
 */
export function whenCivilSettled(clock: TimeSource): Promise<void> | null {
  return clock.civil?.settling ?? null
}

/** Like {@link whenCivilSettled}, for a request that a client waits for. Rejects with UNAVAILABLE after a deadline. */
export async function requireCivilSettled(clock: Clock): Promise<void> {
  const settling = whenCivilSettled(clock)
  if (settling === null || (await within(clock, SETTLE_MS_MAX, settling)) !== null) return
  const advice = 'check that the meta range has a quorum, and retry'
  throw new BrokerError('UNAVAILABLE', `Civil time is not yet known after a reboot: ${advice}`)
}

/** Returns a view of `clock` whose `now` is civil time, for a component that handles only calendar times. */
export function civilClock(clock: Clock): Clock {
  if (clock.civil === undefined) return clock
  return {
    now: () => civilNow(clock),
    monotonic: () => clock.monotonic(),
    after: (delayMs, callback) => clock.after(delayMs, callback),
  }
}

function timelineOf(clock: TimeSource): Timeline {
  return clock.civil?.timeline ?? IDENTITY
}
