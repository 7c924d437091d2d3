import { CHECKPOINT_MS } from '../../../src/cluster/time/clock-checkpoint.ts'
import type { BrokerWorld } from './world.ts'

/** Nodes on a healthy network agree on cluster time within this. */
const SPREAD_MS_MAX = 25

/** Checks that cluster time has advanced with real time since this object was created, whatever the wall clocks did. */
export class TimeCheck {
  readonly #it: BrokerWorld
  readonly #offsetMs: number
  readonly #startMs: number
  readonly #boots: number

  constructor(it: BrokerWorld) {
    this.#it = it
    this.#offsetMs = Math.max(...this.#offsets())
    this.#startMs = it.world.elapsedMs
    this.#boots = this.#countBoots()
  }

  /** Null if all is well. */
  wrong(): string | null {
    const offsets = this.#offsets()
    const spreadMs = Math.max(...offsets) - Math.min(...offsets)
    if (spreadMs > SPREAD_MS_MAX) return `cluster time differs by ${spreadMs.toFixed(0)} ms between nodes`
    const gainedMs = Math.max(...offsets) - this.#offsetMs
    // A reboot may add one checkpoint interval, and the time with the power off may be lost.
    const reboots = this.#countBoots() - this.#boots
    const lostMsMax = reboots === 0 ? 0 : this.#it.world.elapsedMs - this.#startMs
    if (gainedMs <= reboots * CHECKPOINT_MS + SPREAD_MS_MAX && -gainedMs <= lostMsMax + SPREAD_MS_MAX) return null
    return `cluster time has gained ${gainedMs.toFixed(0)} ms on real time, with ${reboots} reboots`
  }

  #offsets(): number[] {
    return this.#it.up.map(({ node }) => node!.clock.now() - this.#it.world.elapsedMs)
  }

  #countBoots(): number {
    return this.#it.machines.reduce((sum, { time }) => sum + time.boots, 0)
  }
}
