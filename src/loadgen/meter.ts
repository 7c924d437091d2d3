/**
 * Counts the messages of one benchmark run, computes the results of its measurement period, and reports progress every
 * second.
 */

import { LatencyRecorder } from './latency.ts'
import { cpuMicros } from './proc.ts'
import type { Latency, Measured, Progress } from './spec.ts'

type WindowMetrics = Pick<
  Measured,
  'received' | 'seconds' | 'receivedPerSecond' | 'cpuMicrosPerMessage' | 'brokerCpuPercent' | 'generatorCpuPercent'
>

/** The phase of a benchmark run. The run's main result covers the `measuring` phase. */
export type Phase = 'connecting' | 'warm-up' | 'storing' | 'measuring' | 'holding' | 'finishing'

export class Meter {
  phase: Phase = 'connecting'
  /** Called just before the phase changes. */
  onPhaseEnd: (() => void) | null = null
  received = 0
  sent = 0
  /** Until when a slow or pausing subscriber is occupied, on the clock of `performance.now`. */
  busyUntilMs = 0
  readonly latency = new LatencyRecorder()
  /**
   * An optional second record of message latencies, covering only the time since the benchmark last sampled them. Null
   * if the benchmark scenario takes no such samples.
   */
  recent: LatencyRecorder | null = null
  /**
   * How far the load generator fell behind its schedule when sending at a fixed rate. This delay is included in every
   * measured latency.
   */
  readonly lateness = new LatencyRecorder()
  readonly #pids: readonly number[]
  #opened = { at: 0, received: 0, brokers: [] as (number | null)[], own: 0 }
  #closedAtMs = 0

  /** @param pids the process id of the broker under test, or one per node of a cluster; 0 if unknown */
  constructor(...pids: number[]) {
    this.#pids = pids
  }

  /**
   * Returns the CPU time that each broker node has used per received message in the current measurement period, in
   * microseconds.
   */
  byNode(): Record<string, number> {
    const received = this.received - this.#opened.received
    const metrics: Record<string, number> = {}
    this.#usedByNode().forEach((used, i) => {
      if (used !== null) metrics[`n${i + 1}CpuMicros`] = used / Math.max(1, received)
    })
    return metrics
  }

  /** A number that changes while messages arrive or a subscriber is occupied. If it does not, the broker has stalled. */
  get activity(): number {
    return this.received + Math.min(this.busyUntilMs, performance.now())
  }

  enter(phase: Phase): void {
    this.onPhaseEnd?.()
    this.phase = phase
  }

  /** Starts a measurement period of the benchmark, and resets the latency statistics. */
  open(phase: Phase = 'measuring'): void {
    this.enter(phase)
    this.latency.reset()
    this.lateness.reset()
    this.#opened = { at: performance.now(), received: this.received, brokers: this.#brokerCpu(), own: ownCpu() }
  }

  /** Ends the measurement period, and returns its rates. Its slowest messages are still in flight: see `finalLatency`. */
  close(): WindowMetrics {
    this.#closedAtMs = performance.now()
    const opened = this.#opened
    const seconds = (this.#closedAtMs - opened.at) / 1000
    const received = this.received - opened.received
    const each = this.#usedByNode()
    const used = each.includes(null) ? null : each.reduce<number>((sum, one) => sum + one!, 0)
    const ownUsed = ownCpu() - opened.own
    this.enter('finishing')
    return {
      received,
      seconds,
      receivedPerSecond: received / seconds,
      cpuMicrosPerMessage: used === null || received === 0 ? null : used / received,
      brokerCpuPercent: used === null ? null : used / seconds / 10_000,
      generatorCpuPercent: ownUsed / seconds / 10_000,
    }
  }

  /**
   * Returns the latency of every message that was pending during the measurement period. Call it once, after the wait
   * for the last messages.
   * @param missing the number of messages that never arrived. They count with `waitedMs`, which is a lower bound.
   */
  finalLatency(missing: number, waitedMs = performance.now() - this.#closedAtMs): Latency | null {
    this.latency.recordMany(waitedMs * 1000, missing)
    return this.latency.summary()
  }

  /** Reports the benchmark's progress once a second, until the returned function is called. */
  progress(report: (line: Progress) => void): () => void {
    const began = performance.now()
    let last = { at: began, received: this.received, sent: this.sent }
    const timer = setInterval(() => {
      const now = { at: performance.now(), received: this.received, sent: this.sent }
      const seconds = (now.at - last.at) / 1000
      report({
        at: (now.at - began) / 1000,
        receivedPerSecond: (now.received - last.received) / seconds,
        sentPerSecond: (now.sent - last.sent) / seconds,
      })
      last = now
    }, 1000)
    return () => clearInterval(timer)
  }

  #brokerCpu(): (number | null)[] {
    return this.#pids.map((pid) => (pid === 0 ? null : cpuMicros(pid)))
  }

  #usedByNode(): (number | null)[] {
    const { brokers } = this.#opened
    return this.#brokerCpu().map((now, i) => {
      const before = brokers[i] ?? null
      return now === null || before === null ? null : now - before
    })
  }
}

function ownCpu(): number {
  const { user, system } = process.cpuUsage()
  return user + system
}
