/** Runs a release's own simulator on its own source, and records the logs of its ranges. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { RELEASES, type Release } from '../release.ts'
import { administer } from './inbox-commands.ts'
import { type Logs, writeLogs } from './log.ts'
import { importFrom, tapRanges } from './tap.ts'

/** The folder of the simulated cluster: in later releases, and up to 0.7.0. */
const WORLD_FOLDERS = ['test/simulation/world', 'test/world']

/** The module and the function that run each workload. A release that lacks the module lacks the feature. */
const WORKLOADS = {
  broker: ['run.ts', 'run'],
  consumers: ['drop-check.ts', 'runConsumers'],
  streams: ['stream-check.ts', 'runStreams'],
  delayed: ['delayed-check.ts', 'runDelayed'],
  changed: ['changed-check.ts', 'runChanged'],
} as const

type Run = [workload: keyof typeof WORKLOADS, seed: number, plan?: object]

const RANGE_OPERATIONS = { transfer: 3_000, split: 2_000, merge: 1_500, move: 3_000 }
/** A long outage ends a node's lease, so its sessions are swept. */
const OUTAGES = { nodes: 3, durationMs: 30_000, actMs: 1_500, patience: 6, meanMs: { crash: 10_000 } }

const RUNS: Record<string, Run> = {
  'splits and merges': ['broker', 3, { nodes: 3, presence: true, durationMs: 6_000, meanMs: RANGE_OPERATIONS }],
  outages: ['broker', 2, OUTAGES],
  'divided groups': ['consumers', 43, { nodes: 3, divides: true }],
  'failing workers': ['consumers', 14, { nodes: 3 }],
  timeouts: ['consumers', 11, { nodes: 3 }],
  streams: ['streams', 1, { nodes: 3, durationMs: 1_500 }],
  delayed: ['delayed', 1],
  'remembered values': ['changed', 1, { nodes: 3, durationMs: 1_000 }],
}

/** The first release that has every command of `inbox-commands.ts`. */
const FIRST_ADMINISTERED: Release = '5243c3a9'
/** The last release that serves clients with the gates of every earlier one. */
const SERVES_ALL_GATES: Release = '5243c3a9'
/** The nodes start with an earlier release's gates, and get all gates when they first lose power, within twice the mean time. */
const UPGRADE = { nodes: 3, durationMs: 7_000, meanMs: { 'all power lost': 3_400 } }
const WORKER = { version: 5, qos: 1, receiveMaximum: 5, transient: false, workMs: 100, parallel: 1, batch: 1 }
/** What each member does, and after which share of the run. */
const MEMBER_SCRIPTS = [
  [],
  [
    [0.1, 'join'],
    [0.3, 'drop'],
    [0.8, 'restart'],
  ],
  [
    [0.2, 'stop'],
    [0.4, 'join'],
    [0.7, 'crash'],
    [0.9, 'join'],
  ],
]
const ORDERED_GROUP = {
  name: '$oshare/line',
  orderKey: 'publisher',
  consumers: MEMBER_SCRIPTS.map((script) => ({ ...WORKER, script })),
}
/** The last release whose ordered groups keep the rules of `group-legacy-order.ts`. */
const LEGACY_ORDER = '0.4.0'

function upgradesFrom(release: string): Record<string, Run> {
  const load = { queues: [ORDERED_GROUP], rates: [20], burstMs: 100, devices: 8, divides: false }
  return {
    [`sessions from ${release}`]: ['broker', 1, { ...UPGRADE, actMs: 400 }],
    ...(release === LEGACY_ORDER && { [`ordered group from ${release}`]: ['consumers', 59, { ...UPGRADE, ...load }] }),
  }
}

/** What the recorder uses of that release's modules. */
interface Gates {
  ALL_GATES: string[]
  GATE_RELEASES: string[]
  gatesOfRelease(release: string): string[]
}
interface World {
  declare(gates: string[]): void
  crash(...args: unknown[]): void
}

export async function recordLogs(release: Release, root: string): Promise<void> {
  const folder = WORLD_FOLDERS.find((each) => existsSync(join(root, each)))!
  const takeSteps = await tapRanges(root)
  const logs: Logs = {}
  const record = async (name: string, [workload, seed, plan]: Run) => {
    const [file, run] = WORKLOADS[workload]
    if (!existsSync(join(root, folder, file))) return
    console.log(`Simulating ${name}`)
    await (await importFrom<Record<string, (seed: number, plan?: object) => unknown>>(root, join(folder, file)))[run]!(
      seed,
      plan,
    )
    logs[name] = takeSteps()
  }
  for (const [name, run] of Object.entries(RUNS)) await record(name, run)

  if (release === SERVES_ALL_GATES) {
    const { ALL_GATES, GATE_RELEASES, gatesOfRelease } = await importFrom<Gates>(root, 'src/cluster/feature-gates.ts')
    const { prototype } = (await importFrom<{ BrokerWorld: { prototype: World } }>(root, join(folder, 'world.ts')))
      .BrokerWorld
    const { declare, crash } = prototype
    prototype.crash = function (...args) {
      declare.call(this, ALL_GATES)
      crash.apply(this, args)
    }
    for (const earlier of GATE_RELEASES.slice(0, RELEASES.indexOf(release))) {
      prototype.declare = function () {
        declare.call(this, gatesOfRelease(earlier))
      }
      for (const [name, run] of Object.entries(upgradesFrom(earlier))) await record(name, run)
    }
  }
  if (RELEASES.indexOf(release) >= RELEASES.indexOf(FIRST_ADMINISTERED)) {
    await administer(root)
    logs.administration = takeSteps()
  }
  writeLogs(release, logs)
}
