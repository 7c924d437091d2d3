import type { Random } from '../../../src/base/time/clock.ts'
import {
  CHECKPOINT_MS,
  type ClockCheckpoint,
  type MachineTime,
  resumeClock,
} from '../../../src/cluster/time/clock-checkpoint.ts'
import { ClusterClock } from '../../../src/cluster/time/cluster-clock.ts'
import type { SimulatedProcess } from '../simulator/world.ts'
import { oneOf } from './plan.ts'

const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS
/** A wrong clock is off by up to one of these, in either direction. */
const ERRORS_MS = [0, 500, 10_000, 10_000, 3 * HOUR_MS, 20 * YEAR_MS]

/** The clocks of a simulated machine, and the checkpoint that `ClockFile` would keep on its disk. */
export class MachineClock {
  checkpoint: ClockCheckpoint | null = null
  boots = 0
  readonly #process: SimulatedProcess
  /** Monotonic time of the last boot. Null while the power is off. */
  #bootedMs: number | null = null

  constructor(process: SimulatedProcess) {
    this.#process = process
  }

  /** Creates the cluster clock of a new process, booting the machine if it is off. */
  start(): ClusterClock {
    const system = this.#process.clock()
    if (this.#bootedMs === null) {
      this.boots++
      this.#bootedMs = system.monotonic()
    }
    const clock = new ClusterClock(system, this.checkpoint && resumeClock(this.checkpoint, this.#read()))
    const save = () => {
      this.checkpoint = { ...clock.state(), ...this.#read() }
    }
    const tick = () => {
      save()
      clock.after(CHECKPOINT_MS, tick)
    }
    clock.watch(save)
    clock.watchTimeline(save)
    tick()
    return clock
  }

  powerOff(): void {
    this.#bootedMs = null
  }

  /** Steps the wall clock to the right time, to a wrong one, or to 1970. */
  misadjust(random: Random): void {
    if (random.below(8) === 0) this.resetTo1970()
    else this.#process.skewMs = Math.floor((random.float() * 2 - 1) * oneOf(random, ERRORS_MS))
  }

  /** As on a machine without a real-time clock. */
  resetTo1970(): void {
    this.#process.skewMs += 1_000 - this.#process.clock().now()
  }

  #read(): MachineTime {
    const clock = this.#process.clock()
    return { bootId: String(this.boots), uptimeMs: clock.monotonic() - this.#bootedMs!, wallMs: clock.now() }
  }
}
