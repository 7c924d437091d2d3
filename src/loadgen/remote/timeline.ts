import type { Meter, Phase } from '../meter.ts'
import type { Latency } from '../spec.ts'

const intervalMs = 1000
/**
 * Benchmark intervals shorter than this are not recorded, because their rates would be mostly noise. The benchmark's
 * main measurement is recorded however short it is. The latencies of a skipped interval go into the next sample.
 */
const intervalMsMin = 100
const samplesMax = 20_000

/**
 * The benchmark results of one sampling interval. An interval lasts a second, or less if the benchmark enters a new
 * phase.
 */
export interface Sample {
  /** The end of the interval, in seconds since the run began. */
  at: number
  seconds: number
  phase: Phase
  connections: number
  sentPerSecond: number
  receivedPerSecond: number
  latencyMicros: Latency | null
}

/**
 * Records the benchmark's message counts over time. It takes a sample every second, and whenever the benchmark enters a
 * new phase.
 */
export class Timeline {
  readonly samples: Sample[] = []
  readonly #meter: Meter
  readonly #connections: () => number
  readonly #onSample: (sample: Sample) => void
  readonly #beganMs = performance.now()
  readonly #timer: NodeJS.Timeout
  #last = { atMs: this.#beganMs, sent: 0, received: 0 }
  /** The number of received messages whose latency is in a sample. */
  #sampledReceived = 0

  constructor(meter: Meter, connections: () => number, onSample: (sample: Sample) => void) {
    this.#meter = meter
    this.#connections = connections
    this.#onSample = onSample
    this.#timer = setInterval(() => this.#sample(), intervalMs)
    meter.latency.trackIntervals()
    meter.onPhaseEnd = () => {
      this.#sample()
      this.#timer.refresh()
    }
  }

  /** Takes a last sample if messages have arrived since the previous one, because they may be the slowest of the run. */
  stop(): void {
    if (this.#meter.received > this.#sampledReceived) this.#sample(true)
    clearInterval(this.#timer)
    this.#meter.onPhaseEnd = null
  }

  #sample(isLast = false): void {
    const { sent, received, phase, latency } = this.#meter
    const last = this.#last
    const atMs = performance.now()
    this.#last = { atMs, sent, received }
    const isWholeWindow = phase === 'measuring' && this.samples.at(-1)?.phase !== phase
    if (atMs - last.atMs < intervalMsMin && !isWholeWindow && !isLast) return
    this.#sampledReceived = received
    const seconds = Math.max(atMs - last.atMs, isLast ? Math.min(intervalMsMin, atMs - this.#beganMs) : 0) / 1000
    const sample = {
      at: (atMs - this.#beganMs) / 1000,
      seconds,
      phase,
      connections: this.#connections(),
      sentPerSecond: (sent - last.sent) / seconds,
      receivedPerSecond: (received - last.received) / seconds,
      latencyMicros: latency.takeInterval(),
    }
    if (this.samples.length < samplesMax) this.samples.push(sample)
    this.#onSample(sample)
  }
}
