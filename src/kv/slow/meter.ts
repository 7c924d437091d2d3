import {
  BUSY_MIN,
  IDLE_WAIT_MS,
  LATE_MS,
  SLOW_SYNC_MS,
  SMALL_QUOTA_CORES,
  STARVED_CORES,
  SYNC_BUSY_MAX,
  WINDOW_MS,
} from './limits.ts'
import type { SpeedReport } from './report.ts'

/** A node's measurements of itself. */
export interface Speed extends Pick<SpeedReport, 'symptom' | 'roundTripMs' | 'syncMs' | 'cores' | 'busy'> {
  /** Whether the process gets very little CPU time, even if it needs no more at the moment. */
  hasFewCores: boolean
  /** Whether most of the window's syncs were slow, and the event loop does not explain that. */
  hasSlowSyncs: boolean
  /** The round trip that the network takes to more than half of the peers. The node's own work is left out. */
  networkMs: number
}

export interface UsageSample {
  /** The total time for which the event loop has had work, and the total CPU time of the process. */
  busyMs: number
  cpuMs: number
  /** The shortest sync since the last sample, or null if there was none. */
  syncMs: number | null
}

interface RoundTrip {
  atMs: number
  ms: number
  /** Equal to `ms`, or 0 if the sender was too busy to tell whether the network was slow. */
  networkMs: number
}

/** A link is rated by its third slowest round trip. That ignores a stall, but shows a loss of 15 % of the packets. */
const ROUND_TRIP_RANK = 2
/**
 * Packet loss makes each link late only now and then, but a finding needs most of them. A node therefore remembers its own
 * round trips for this long. The peers' reports, with their shorter window, show whether the fault lasts.
 */
const OWN_WINDOW_MS = 10_000
/** The deadline of a round trip, and the longest interval between two. */
const TIMEOUT_MS = 1_000
/** The CPU values are the medians of this many intervals, so one pause does not change them. */
const INTERVALS = 3
/** The samples with a sync that the window needs before the disk is judged. */
const SYNC_SAMPLES_MIN = 3

/** Summarizes a node's recent round trips, syncs and CPU time. It expects about one usage sample per second. */
export class SpeedMeter {
  readonly #roundTrips = new Map<string, RoundTrip[]>()
  #syncs: { atMs: number; ms: number }[] = []
  #pauses: { atMs: number; ms: number }[] = []
  #intervals: { busy: number; cores: number }[] = []
  #last: { busyMs: number; cpuMs: number; atMs: number } | null = null

  /** @param idleMs the part of the round trip in which this node's event loop had nothing to do */
  addRoundTrip(peer: string, ms: number, idleMs: number, nowMs: number): void {
    this.#roundTrips.getOrInsert(peer, []).push({ atMs: nowMs, ms, networkMs: idleMs >= IDLE_WAIT_MS ? ms : 0 })
  }

  /**
   * Records a time in which this node could not start a round trip. Its links count as at least that slow. Otherwise two
   * nodes that pause together would report a fast link, and a third that pauses at other times would seem slow.
   */
  addPause(ms: number, nowMs: number): void {
    this.#pauses = [...this.#recent(this.#pauses), { atMs: nowMs, ms }]
  }

  addUsage({ busyMs, cpuMs, syncMs }: UsageSample, nowMs: number): void {
    const last = this.#last
    this.#last = { busyMs, cpuMs, atMs: nowMs }
    if (last !== null && nowMs > last.atMs) {
      const workMs = busyMs - last.busyMs
      const busy = Math.min(1, workMs / (nowMs - last.atMs))
      const cores = workMs > 0 ? Math.min(1, (cpuMs - last.cpuMs) / workMs) : 1
      this.#intervals = [...this.#intervals.slice(1 - INTERVALS), { busy, cores }]
    }
    this.#syncs = this.#recent(this.#syncs)
    if (syncMs !== null) this.#syncs.push({ atMs: nowMs, ms: syncMs })
    for (const [peer, roundTrips] of this.#roundTrips) {
      const recent = roundTrips.filter(({ atMs }) => nowMs - atMs < OWN_WINDOW_MS)
      if (recent.length === 0) this.#roundTrips.delete(peer)
      else this.#roundTrips.set(peer, recent)
    }
  }

  get busy(): number {
    return lowerMedian(this.#intervals.map(({ busy }) => busy)) ?? 0
  }

  /** @param quotaCores the process's CPU quota, or Infinity */
  read(quotaCores: number): Speed {
    const { busy } = this
    const gotCores = upperMedian(this.#intervals.map(({ cores }) => cores)) ?? 1
    const hasFewCores = quotaCores <= SMALL_QUOTA_CORES || gotCores <= STARVED_CORES
    const syncMs = lowerMedian(this.#syncs.map(({ ms }) => ms))
    const hasSlowSyncs = this.#syncs.length >= SYNC_SAMPLES_MIN && syncMs! >= SLOW_SYNC_MS && busy <= SYNC_BUSY_MAX
    const recent = Array.from(this.#roundTrips, ([peer, own]) => ({ peer, own: this.#recent(own) }))
    // A few late links point to the peers at their other ends, and must not make a large cluster probe.
    const lateLinks = recent.filter(({ own }) => hasLateRoundTrip(own)).length
    const isLate = lateLinks > 0 && 3 * lateLinks >= recent.length
    const pauseMs = rated(this.#recent(this.#pauses), 'ms')
    const roundTrips = recent.flatMap(({ peer, own }) =>
      own.length > ROUND_TRIP_RANK ? [[peer, Math.max(pauseMs, rated(own, 'ms'))]] : [],
    )
    return {
      symptom: hasFewCores && busy >= BUSY_MIN ? 'cpu' : isLate ? 'network' : hasSlowSyncs ? 'disk' : null,
      roundTripMs: Object.fromEntries(roundTrips),
      syncMs: syncMs === null ? null : rounded(syncMs),
      cores: Number(Math.min(gotCores, quotaCores).toFixed(2)),
      busy: Number(busy.toFixed(1)),
      hasFewCores,
      hasSlowSyncs,
      networkMs: lowerMedian(Array.from(this.#roundTrips.values(), (own) => rated(own, 'networkMs'))) ?? 0,
    }
  }

  /** Returns the samples that were within the window at the latest usage sample. */
  #recent<Sample extends { atMs: number }>(samples: readonly Sample[]): Sample[] {
    return samples.filter(({ atMs }) => (this.#last?.atMs ?? atMs) - atMs < WINDOW_MS)
  }
}

/**
 * One late response makes a link late, because a finding needs the probes that follow. Timeouts do so only if they fill
 * the window: the link to a dead node breaks before that.
 */
function hasLateRoundTrip(roundTrips: readonly RoundTrip[]): boolean {
  const late = roundTrips.filter(({ networkMs }) => networkMs >= LATE_MS)
  return late.some(({ ms }) => ms < TIMEOUT_MS) || late.length >= Math.floor(WINDOW_MS / TIMEOUT_MS)
}

/** Returns the value at {@link ROUND_TRIP_RANK}, or 0 if there are too few. */
function rated<Field extends string>(samples: readonly Record<Field, number>[], field: Field): number {
  return rounded(samples.map((each) => each[field]).sort((a, b) => b - a)[ROUND_TRIP_RANK] ?? 0)
}

/** Rounds a duration to two digits, so that a report changes less often. */
function rounded(ms: number): number {
  return Number(Math.round(ms).toPrecision(2))
}

export function lowerMedian(values: readonly number[]): number | null {
  return values.toSorted((a, b) => a - b)[(values.length - 1) >> 1] ?? null
}

export function upperMedian(values: readonly number[]): number | null {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? null
}
