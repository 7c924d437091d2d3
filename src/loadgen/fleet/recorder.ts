import { LatencyRecorder } from '../latency.ts'
import type { Latency } from '../spec.ts'
import type { Tally } from './device.ts'
import { type Counts, zeroCounts } from './spec.ts'

const SAMPLES_MAX = 20_000
const OUTAGES_MAX = 1000
const REASONS_MAX = 32

/** The state of a fleet at the end of one second. The counts are totals, and the latency covers that second. */
export interface FleetSample extends Counts {
  /** Seconds since the first device started. */
  at: number
  latencyMicros: Latency | null
}

/** A period in which some devices were offline, after all had been online. */
export interface Outage {
  at: number
  /** The time until all were online again, or null if they never were. */
  seconds: number | null
  onlineMin: number
}

/** Adds up the reports of a fleet's shards. */
export class FleetRecorder {
  readonly counts: Counts = zeroCounts()
  readonly latency = new LatencyRecorder()
  readonly timeline: FleetSample[] = []
  readonly outages: Outage[] = []
  /** The number of refusals, disconnects and local errors, by reason. */
  readonly reasons = new Map<string, number>()
  /** The number of online devices that went offline, by the index of their broker. */
  readonly drops = new Map<number, number>()
  /** The time at which all devices were first online together. */
  allOnlineSeconds: number | null = null
  readonly #devices: number
  #outage: Outage | null = null

  constructor(devices: number) {
    this.#devices = devices
    this.latency.trackIntervals()
  }

  add({ counts, latenciesMicros, reasons, drops }: Tally, at: number): void {
    for (const name of Object.keys(counts) as (keyof Counts)[]) this.counts[name] += counts[name]
    for (const micros of latenciesMicros) this.latency.record(0, micros)
    for (const [reason, count] of reasons) {
      const name = this.reasons.has(reason) || this.reasons.size < REASONS_MAX ? reason : 'other'
      this.reasons.set(name, (this.reasons.get(name) ?? 0) + count)
    }
    for (const [broker, count] of drops) this.drops.set(broker, (this.drops.get(broker) ?? 0) + count)
    this.#trackOutages(at)
  }

  sample(at: number): FleetSample {
    const sample = { at, ...this.counts, latencyMicros: this.latency.takeInterval() }
    if (this.timeline.length < SAMPLES_MAX) this.timeline.push(sample)
    return sample
  }

  #trackOutages(at: number): void {
    const { online } = this.counts
    if (online === this.#devices) {
      this.allOnlineSeconds ??= at
      if (this.#outage !== null) this.#outage.seconds = at - this.#outage.at
      this.#outage = null
    } else if (this.#outage !== null) {
      this.#outage.onlineMin = Math.min(this.#outage.onlineMin, online)
    } else if (this.allOnlineSeconds !== null) {
      this.#outage = { at, seconds: null, onlineMin: online }
      if (this.outages.length < OUTAGES_MAX) this.outages.push(this.#outage)
    }
  }
}
