import { Mismatch, SCENARIOS, Scenario } from './delivery-scenarios.ts'
import type { Faults } from './faults.ts'
import { LINK_MS, type PublishHistory } from './history.ts'
import { oneOf } from './plan.ts'
import type { BrokerWorld } from './world.ts'

const EVERY_MS = 1_000
/** A node that was down for longer than its lease is fenced, and registers its routes again, within this time. */
const RECOVERY_MS = 2 * LINK_MS

/**
 * Runs random delivery scenarios next to the workload (M10). The guarantees that they check hold while no node fails, so a
 * scenario that overlaps a failure is counted instead of checked. Leader transfers, splits, merges and moves are no excuse.
 */
export class Probes {
  readonly #it: BrokerWorld
  readonly #ledger: PublishHistory
  readonly #faults: Faults
  /** Start times of the running scenarios. */
  readonly #running = new Map<Scenario, number>()
  #started = 0
  #stopTimer = () => {}

  constructor(it: BrokerWorld, ledger: PublishHistory, faults: Faults) {
    this.#it = it
    this.#ledger = ledger
    this.#faults = faults
    this.#schedule()
  }

  /** Starts no more scenarios. */
  stop(): void {
    this.#stopTimer()
  }

  /** Null when every scenario that can be checked has finished. */
  missing(): string | null {
    const isDue = [...this.#running.values()].some((startedMs) => !this.#isDisturbed(startedMs))
    return isDue ? 'M10: a delivery scenario has not finished' : null
  }

  #schedule(): void {
    const { clock, random } = this.#it.world
    this.#stopTimer = clock.after(random.float() * EVERY_MS * 2, () => {
      this.#start()
      this.#schedule()
    })
  }

  #start(): void {
    const it = this.#it
    const name = oneOf(it.world.random, SCENARIOS)
    const scenario = new Scenario(it, `${name}${++this.#started}`)
    const startedMs = this.#ledger.nowMs
    this.#running.set(scenario, startedMs)
    scenario[name]()
      .then(
        () => it.count('delivery scenarios passed'),
        (error: Error) => {
          if (!(error instanceof Mismatch)) throw error
          if (!this.#isDisturbed(startedMs)) this.#ledger.fail(`M10: ${error.message}`)
          it.count('excused: delivery scenario during a failure')
        },
      )
      .catch((error: Error) => it.world.fail(error))
      .finally(() => {
        this.#running.delete(scenario)
        scenario.end()
      })
  }

  #isDisturbed(startedMs: number): boolean {
    return this.#faults.broken(startedMs - RECOVERY_MS, this.#ledger.nowMs)
  }
}
