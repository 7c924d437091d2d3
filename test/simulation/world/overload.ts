/** `npm run sim -- overload`: the storms that a cluster must survive, on nodes with a finite CPU and disk. */
import { withoutAdmissionControl } from './bugs.ts'
import type { FleetOptions } from './fleet.ts'
import { type Log, Trial, type TrialOptions } from './overload-trial.ts'
import { led, SERVICES } from './spread-cluster.ts'

export const OVERLOAD_DEFAULTS: TrialOptions = { seed: 1, devices: 500, slowdown: 60 }

/** After a storm, all devices must be online within this multiple of the time of the fastest paced arrival. */
const SLACK = 1.3
/** After a restart of all nodes, they must be online within this multiple of the fastest paced return. */
const RESTART_SLACK = 1.15
/**
 * They must also be online within this multiple of the paced arrival, because a slower restart would slow the paced
 * return too. The busiest node has 1.3 to 1.5 times as much work as in the paced arrival.
 */
const RESTART_ARRIVALS_MAX = 1.6
/** The devices of a storm arrive within this time. */
const STORM_MS = 5_000
/** The fastest paced arrival has this many real devices in flight. That saturates the nodes, and causes no timeout. */
const PACED_WINDOW = 6_000
const PACED_MS_MAX = 300_000
const READY_MS_MAX = 30_000
/** The pause between two nodes of a rolling restart: `minReadySeconds` in the Helm chart. */
const MIN_READY_MS = 15_000
/** `node.stopSecondsMax` in the Helm chart. */
const HELM_STOP_SECONDS = 30
/** Clients of another tenant arrive during a storm, and must be online this soon after the last one has started. */
const NEWCOMERS = { devices: 9, overMs: 9_000, msMax: 5_000 }
/** Back ends return in the middle of a storm, and must have their CONNACKs this soon. */
const RETURN_MS_MAX = 4_000

interface Scenario {
  fleet?: Partial<FleetOptions>
  /** Whether the devices are online when the scenario starts. */
  online?: true
  /** Runs while work still takes no time. */
  prepare?(trial: Trial): Promise<void>
  /** Returns the time within which the cluster must recover. The default is `SLACK` times the paced arrival. */
  limitMs?(options: TrialOptions, pacedMs: number, log: Log): Promise<number>
  /** @param msMax the time within which the cluster must recover */
  play(trial: Trial, msMax: number): Promise<unknown>
}

const allOnline = (trial: Trial, msMax: number) => trial.reach('all online', () => trial.fleet.allOnline, msMax)

function arrive(trial: Trial, msMax: number): Promise<unknown> {
  trial.fleet.arrive(STORM_MS)
  return allOnline(trial, msMax)
}

/** Waits for the devices of a node that has just ended to notice that. */
async function disconnected({ it, fleet }: Trial): Promise<void> {
  await it.world.run(100)
  if (fleet.allOnline) throw new Error('No device was disconnected')
}

async function killAll(trial: Trial): Promise<void> {
  for (const machine of trial.it.machines) trial.it.kill(machine)
  await disconnected(trial)
}

/** Starts all nodes, and waits until the ranges have leaders. */
async function startAll(trial: Trial): Promise<void> {
  const { it } = trial
  for (const machine of it.machines) it.start(machine)
  await it.world.runUntil(() => it.up.every(({ node }) => node!.broker !== undefined))
  await trial.reach('leaders elected', () => led(it).length === SERVICES.length, READY_MS_MAX)
}

export const SCENARIOS = {
  arrival: { play: arrive },
  clean: { fleet: { clean: true }, play: arrive },
  impatient: { fleet: { timeoutMs: 2_000 }, play: arrive },
  'no-pause': { fleet: { timeoutMs: 5_000, retryMs: [0, 0] }, play: arrive },
  'node-loss': {
    online: true,
    async play(trial, msMax) {
      const { it } = trial
      it.kill(it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!)
      await disconnected(trial)
      await allOnline(trial, msMax)
    },
  },
  'restart-all': {
    online: true,
    async limitMs(options, pacedMs, log) {
      const returnMs = await pacedReturnMs(options)
      log(`The fastest paced return takes ${(returnMs / 1_000).toFixed(1)} s`)
      return Math.min(RESTART_SLACK * returnMs, RESTART_ARRIVALS_MAX * pacedMs)
    },
    async play(trial, msMax) {
      await killAll(trial)
      await startAll(trial)
      await allOnline(trial, msMax)
    },
  },
  'rolling-restart': {
    online: true,
    async play(trial, msMax) {
      const { it } = trial
      for (const machine of it.machines) {
        if (machine.index > 0) await it.world.run(MIN_READY_MS)
        await it.stop(machine, HELM_STOP_SECONDS)
        it.start(machine)
        await trial.reach(`${machine.name} ready`, () => machine.node!.ready, READY_MS_MAX)
      }
      await allOnline(trial, msMax)
    },
  },
  vanish: {
    online: true,
    play(trial, msMax) {
      const { fleet } = trial
      fleet.vanish()
      return trial.reach('all wills delivered', () => fleet.reported('offline') === fleet.options.devices, msMax)
    },
  },
  'two-tenants': {
    async play(trial, msMax) {
      const { fleet, it } = trial
      fleet.arrive(STORM_MS)
      await it.world.run(STORM_MS / 2)
      const others = trial.addFleet({ tenant: 'other', devices: NEWCOMERS.devices })
      others.arrive(NEWCOMERS.overMs)
      const tookMs = await trial.reach(
        'other tenant online',
        () => others.allOnline,
        NEWCOMERS.overMs + NEWCOMERS.msMax,
      )
      await allOnline(trial, msMax - tookMs - STORM_MS / 2)
    },
  },
  'back-ends': {
    async prepare(trial) {
      const { fleet } = trial
      for (const id of ['worker-1', 'worker-2']) await fleet.startBackEnd(id, '$share/workers/')
      for (const backEnd of fleet.backEnds) backEnd.close()
      const early = trial.addFleet({ devices: 30 })
      await trial.bringOnline(early)
      early.vanish()
      await trial.it.world.run(1_000)
    },
    async play(trial, msMax) {
      const { fleet, it } = trial
      fleet.arrive(STORM_MS)
      await it.world.run(STORM_MS / 2)
      for (const backEnd of fleet.backEnds) backEnd.connectAfter(0)
      await trial.reach('back ends admitted', () => fleet.backEnds.every(({ logins }) => logins > 1), RETURN_MS_MAX)
      await allOnline(trial, msMax)
    },
  },
} satisfies Record<string, Scenario>

export type ScenarioName = keyof typeof SCENARIOS

/**
 * Measures the time in which the fleet comes online if it arrives exactly as fast as the cluster can serve it. Admission
 * control is removed, so that it cannot lower the standard that it is held to.
 */
export async function pacedArrivalMs(options: TrialOptions, clean = false): Promise<number> {
  const trial = await Trial.start(options, { clean }, () => {})
  trial.begin()
  return arrivePaced(trial, options)
}

/**
 * Measures the same for a fleet that returns after all nodes were killed. That is more work than its first arrival: the
 * cluster also publishes every will, and sends the retained statuses to the back end when that subscribes again.
 */
async function pacedReturnMs(options: TrialOptions): Promise<number> {
  const trial = await Trial.start(options, {}, () => {})
  await trial.bringOnline(trial.fleet)
  trial.begin()
  await killAll(trial)
  // Keep the devices from retrying before their turn.
  trial.fleet.vanish()
  await startAll(trial)
  return arrivePaced(trial, options)
}

async function arrivePaced(trial: Trial, options: TrialOptions): Promise<number> {
  const { fleet } = trial
  fleet.arriveInTurn(Math.ceil(PACED_WINDOW / options.slowdown))
  const tookMs = await withoutAdmissionControl(() => allOnline(trial, PACED_MS_MAX))
  const failures = fleet.counts.refused + fleet.counts.timeouts
  if (failures > 0 || trial.missed().length > 0) {
    throw new Error(`The paced arrival had ${failures} failed attempts. ${trial.missed().join('. ')}`)
  }
  return tookMs
}

/** Plays a scenario. `Trial.missed` then lists the goals that the cluster missed. */
export async function play(name: ScenarioName, options: TrialOptions, pacedMs: number, log: Log): Promise<Trial> {
  const scenario: Scenario = SCENARIOS[name]
  const msMax = (await scenario.limitMs?.(options, pacedMs, log)) ?? SLACK * pacedMs
  const trial = await Trial.start(options, scenario.fleet ?? {}, log)
  if (scenario.online) await trial.bringOnline(trial.fleet)
  await scenario.prepare?.(trial)
  trial.begin()
  await scenario.play(trial, msMax)
  return trial
}

/** Measures the paced arrival, plays a scenario, and returns the goals that the cluster missed. */
export async function simulateOverload(
  name: ScenarioName,
  options: TrialOptions & { admission: boolean },
  log: Log,
): Promise<string[]> {
  const pacedMs = await pacedArrivalMs(options, name === 'clean')
  log(`The fastest paced arrival takes ${(pacedMs / 1_000).toFixed(1)} s`)
  const act = () => play(name, options, pacedMs, log)
  return (await (options.admission ? act() : withoutAdmissionControl(act))).missed()
}
