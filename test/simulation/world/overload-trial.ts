import { slowedBy } from './budget.ts'
import { Fleet, type FleetOptions } from './fleet.ts'
import { LivenessWatch } from './liveness.ts'
import { settle } from './settled-cluster.ts'
import { balancerAdminOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

export interface TrialOptions {
  seed: number
  devices: number
  /** See `Costs.slowdown`. */
  slowdown: number
  /** Turns presence on for all tenants. */
  presence?: boolean
}

export type Log = (line: string) => void

/** The clients of another tenant that are connected before the trial starts, and publish often. */
const BYSTANDERS = { tenant: 'quiet', devices: 6, intervalMs: 4_000 }
const POLL_MS = 100
const TIMELINE_MS = 5_000
/** The CPU use is measured in a sliding window, because a recovery can end just before the timeline's next line. */
const SAMPLES_PER_LINE = 10

/** Three nodes with a finite CPU and disk, a fleet that overloads them, and a record of the goals that they miss. */
export class Trial {
  readonly it: BrokerWorld
  readonly fleet: Fleet
  /** The highest CPU use of any node in any span as long as an interval of the timeline. */
  cpuPercentMax = 0
  readonly #options: TrialOptions
  readonly #log: Log
  readonly #fleets: Fleet[] = []
  readonly #liveness: LivenessWatch
  readonly #missed: string[] = []

  static async start(options: TrialOptions, fleet: Partial<FleetOptions>, log: Log): Promise<Trial> {
    const it = new BrokerWorld({ seed: options.seed, nodes: 3, costs: slowedBy(0) })
    const trial = new Trial(await settle(it), options, fleet, log)
    await it.world.resolve(balancerAdminOf(it.machines[0]!.node!).unset('coolDownMs'))
    if (options.presence) turnPresenceOn(it)
    await trial.fleet.startBackEnd()
    await trial.bringOnline(trial.addFleet(BYSTANDERS))
    return trial
  }

  private constructor(it: BrokerWorld, options: TrialOptions, fleet: Partial<FleetOptions>, log: Log) {
    this.it = it
    this.#options = options
    this.#log = log
    this.#liveness = new LivenessWatch(it)
    this.fleet = this.addFleet({ devices: options.devices, ...fleet })
  }

  addFleet(options: ConstructorParameters<typeof Fleet>[1]): Fleet {
    const fleet = new Fleet(this.it, options)
    this.#fleets.push(fleet)
    return fleet
  }

  /** Connects a fleet before {@link begin}, while work takes no time. */
  async bringOnline(fleet: Fleet): Promise<void> {
    fleet.arriveInTurn(100)
    await this.it.world.runUntil(() => fleet.allOnline)
    await this.it.world.run(1_000)
  }

  /** Makes work take time from now on, and starts the timeline. */
  begin(): void {
    const { machines, world } = this.it
    for (const { budget } of machines) Object.assign(budget!.costs, slowedBy(this.#options.slowdown))
    const startMs = world.elapsedMs
    const samples: number[][] = []
    const sample = () => {
      const busyMs = machines.map(({ process }) => process.loop!.busyMs)
      const before = samples.at(-SAMPLES_PER_LINE) ?? samples[0] ?? busyMs
      const cpu = busyMs.map((ms, i) => Math.round(((ms - before[i]!) / TIMELINE_MS) * 100))
      this.cpuPercentMax = Math.max(this.cpuPercentMax, ...cpu)
      world.clock.after(TIMELINE_MS / SAMPLES_PER_LINE, sample)
      if ((samples.push(busyMs) - 1) % SAMPLES_PER_LINE !== 0) return
      const counts = Object.entries(this.fleet.counts).map(([name, count]) => `${name}=${count}`)
      const seconds = Math.round((world.elapsedMs - startMs) / 1_000)
      this.#log(`${seconds} s: online=${this.fleet.online} ${counts.join(' ')} cpu=${cpu.join('/')}%`)
    }
    sample()
  }

  /** Runs until the condition holds, and returns how long that took. The goal is missed if that is over `msMax`. */
  async reach(goal: string, condition: () => boolean, msMax: number): Promise<number> {
    const { world } = this.it
    const startMs = world.elapsedMs
    // Continue past the limit, to tell a slow recovery from a collapse.
    while (!condition() && world.elapsedMs - startMs < 2 * msMax) await world.run(POLL_MS)
    const tookMs = world.elapsedMs - startMs
    const outcome = condition() ? 'after' : `not reached, with ${this.fleet.online} devices online, after`
    const line = `${goal}: ${outcome} ${secondsOf(tookMs)} (limit: ${secondsOf(msMax)})`
    this.#log(line)
    if (tookMs > msMax) this.#missed.push(line)
    return tookMs
  }

  /** Returns the goals that were missed so far. */
  missed(): string[] {
    const harm = this.#fleets.flatMap(({ options: { tenant }, counts: { dropped, unacknowledged } }) => [
      ...(dropped > 0 ? [`${dropped} connected clients of ${tenant} were disconnected`] : []),
      ...(unacknowledged > 0 ? [`${unacknowledged} connected clients of ${tenant} got no PUBACK in time`] : []),
    ])
    return [...this.#missed, ...harm, ...this.#liveness.incidents]
  }
}

function secondsOf(ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`
}

/** Applies to the running nodes, and to their later incarnations. */
function turnPresenceOn(it: BrokerWorld): void {
  const configured = { default: { presence: true } }
  for (const { node } of it.up) node!.configure(configured)
}
