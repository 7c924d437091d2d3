import type { StoreView } from '../balance/index.ts'

/** What the balancers need to know about a node's process. The simulator supplies its own values. */
export interface NodeUsage {
  /**
   * The total time for which the event loop has had work. Unlike CPU time, this includes the time for
   * which a CPU quota or another process kept the loop from running.
   */
  busyMs: number
  /** The total CPU time of the process, in all its threads. */
  cpuMs: number
  /** The clients that are connected to the node, including its workers. */
  connections: number
  /** Whether admission control makes connections wait. Those count as connected, so their number shows no storm. */
  isOverloaded: boolean
}

export type Pressure = Required<Pick<StoreView, 'cpuPercent' | 'storm'>>

export const NO_PRESSURE: Pressure = { cpuPercent: 0, storm: false }

/** The period over which both values are measured. A shorter burst of work does not count as a shortage of CPU. */
const WINDOW_MS = 6_000
const SAMPLE_MS_MIN = 500
/** The pressure is reported in these steps, and as 0 below the minimum, so that the report rarely changes. */
const STEP_PERCENT = 10
const REPORTED_PERCENT_MIN = 30
/** In a storm, the connections change within the window by at least this number and this fraction. */
const STORM_CONNECTIONS = 100
const STORM_FRACTION = 0.01
/** A storm that lasts longer counts as the normal load, so that it cannot suspend balancing permanently. */
const STORM_MS_MAX = 10 * 60_000

/** Derives a node's CPU pressure, and whether it is in a storm of connections, from samples of its usage. */
export class PressureMeter {
  readonly #samples: { busyMs: number; connections: number; atMs: number }[] = []
  #stormSinceMs: number | null = null
  #pressure = NO_PRESSURE

  get pressure(): Pressure {
    return this.#pressure
  }

  sample({ busyMs, connections, isOverloaded }: Omit<NodeUsage, 'cpuMs'>, nowMs: number): void {
    const samples = this.#samples
    if (samples.length > 0 && nowMs - samples.at(-1)!.atMs < SAMPLE_MS_MIN) return
    samples.push({ busyMs, connections, atMs: nowMs })
    while (samples.length > 2 && nowMs - samples[1]!.atMs >= WINDOW_MS) samples.shift()
    const first = samples[0]!
    const percent = Math.min(100, (100 * (busyMs - first.busyMs)) / Math.max(WINDOW_MS, nowMs - first.atMs))
    const threshold = Math.max(STORM_CONNECTIONS, connections * STORM_FRACTION)
    const isChanging = samples.some((sample) => Math.abs(connections - sample.connections) >= threshold)
    this.#stormSinceMs = isChanging || isOverloaded ? (this.#stormSinceMs ?? nowMs) : null
    this.#pressure = {
      cpuPercent: stepped(percent, this.#pressure.cpuPercent),
      storm: this.#stormSinceMs !== null && nowMs - this.#stormSinceMs < STORM_MS_MAX,
    }
  }
}

/** Rounds a percentage to a step. It keeps the `reported` step until the value is clearly nearer to another. */
function stepped(percent: number, reported: number): number {
  if (Math.abs(percent - reported) < 0.8 * STEP_PERCENT) return reported
  return percent < REPORTED_PERCENT_MIN ? 0 : Math.round(percent / STEP_PERCENT) * STEP_PERCENT
}
