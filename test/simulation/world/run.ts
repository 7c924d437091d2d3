import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import { type GateRelease, gatesOfRelease } from '../../support/released-gates.ts'
import { Checks } from './checks.ts'
import { Device } from './device.ts'
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { type Publish, PublishHistory, Violation } from './history.ts'
import { people } from './personas.ts'
import { type Plan, planOf } from './plan.ts'
import { PresenceCheck } from './presence-check.ts'
import { costsOf } from './slowness.ts'
import { TimeCheck } from './time-check.ts'
import { BrokerWorld } from './world.ts'

/** After all faults are repaired, every client must have received its messages within this time, in simulated ms. */
const SETTLE_MS_MAX = 120_000
const LOOK_MS = 250
/** Retained messages arrive within this time. */
const RETAINED_MS = 500

export interface RunOptions extends Partial<Plan> {
  /** Opens only the feature gates of this release, as in a cluster that was upgraded from it with its gates held. */
  release?: GateRelease
  /** Makes every message a broadcast, with one receiver in each slice. */
  broadcasts?: boolean
  /** See {@link SETTLE_MS_MAX}. */
  settleMsMax?: number
  /** Receives each log line of the nodes and clients. */
  tell?: (line: string) => void
}

/** Event counts of a run, by name. */
export type Counts = Record<string, number>

export interface Outcome {
  counts: Counts
  trace: string
  /** The feature gates that were open at the end, sorted. */
  gates: string[]
}

/** Runs one seed: clients under faults, then a period without faults. Throws at the first violated guarantee. */
export async function run(seed: number, options: RunOptions = {}): Promise<Outcome> {
  const { tell, release, broadcasts, settleMsMax = SETTLE_MS_MAX, ...given } = options
  const gates = release === undefined ? ALL_GATES : gatesOfRelease(release)
  const plan = planOf(seed, given)
  const it = new BrokerWorld({ seed, nodes: plan.nodes, gates, ...costsOf(plan) })
  if (broadcasts) it.broadcastSizes = { sessionsMax: 0, cleanSessionsMax: 0, slice: 1 }
  if (tell !== undefined) it.onLogLine = tell
  const others = process.listeners('unhandledRejection')
  process.removeAllListeners('unhandledRejection')
  process.on('unhandledRejection', (error) => it.world.fail(error))
  try {
    return await live(it, plan, settleMsMax)
  } finally {
    process.removeAllListeners('unhandledRejection')
    for (const each of others) process.on('unhandledRejection', each)
  }
}

async function live(it: BrokerWorld, plan: Plan, settleMsMax: number): Promise<Outcome> {
  const { world } = it
  if (plan.meanMs['clock jump'] !== undefined) for (const { time } of it.machines) time.misadjust(world.random)
  await found(it)
  for (const key of plan.splits) await split(it, key)
  const presence = plan.presence ? await PresenceCheck.start(it) : null
  const ledger = new PublishHistory(it)
  const all = people(it, ledger, plan)
  const faults = new Faults(plan, it)
  const devices = all.map(({ device }) => device)
  const checks = new Checks(it, ledger, faults, devices)
  const time = new TimeCheck(it)
  await world.run(plan.durationMs)
  faults.calm()
  presence?.settle(faults)
  for (const person of all) person.settle()
  await within(it, settleMsMax, () => {
    const restless = all.find(({ settled }) => !settled)
    if (restless !== undefined) return `${restless.device.name} is not settled`
    return checks.missing() ?? presence?.wrong() ?? null
  })
  checks.tooMuch()
  await within(it, settleMsMax, () => time.wrong())
  if (stillSlow(it) !== null) await within(it, settleMsMax, () => stillSlow(it))
  await checkRetained(it, ledger, checks)
  await within(it, settleMsMax, () => it.up.map(checkDisk).find((what) => what !== null) ?? null)
  for (const { outcome, qos } of ledger.publishes) it.count(`published ${qos} ${outcome}`)
  const received = devices.flatMap(({ sessions }) => sessions.map(({ seen }) => seen.size))
  const counts = {
    ...it.counts,
    received: received.reduce((a, b) => a + b, 0),
    simulatedMs: Math.round(world.elapsedMs),
  }
  return { counts, trace: it.trace, gates: [...it.up[0]!.node!.ranges.meta.state.gates].sort() }
}

/** Describes a node that has not returned from its demotion, or returns null. */
function stillSlow({ up }: BrokerWorld): string | null {
  return up.flatMap(({ node }) => node!.ranges.slowNodes.list())[0]?.message ?? null
}

/** Checks the retained messages with new clients on two nodes. */
async function checkRetained(it: BrokerWorld, ledger: PublishHistory, checks: Checks): Promise<void> {
  for (const tenant of ['a', 'b']) {
    for (const machine of [it.machines[0]!, it.machines.at(-1)!]) {
      const id = `late-${machine.name}`
      const how = { version: 5, persistent: false, receiveMaximum: 20, keepAliveSeconds: 0 } as const
      const device = new Device(it, ledger, { tenant, id, ...how })
      const found = new Map<string, Publish>()
      device.onMessage = (publish) => void found.set(publish.topic, publish)
      device.onConnected = () => device.subscribe('r/#', 1)
      device.connect(machine)
      await within(it, SETTLE_MS_MAX, () => (device.filters.length > 0 ? null : `${device.name} has no SUBACK`))
      // The range may still be without a leader for a while.
      await within(it, SETTLE_MS_MAX, () => checks.missingRetained(tenant, found))
      await it.world.run(RETAINED_MS)
      checks.retained(tenant, found)
      device.current?.end('disconnect')
    }
  }
}

/** Starts the first node, then the others, and waits until every range has all its replicas. */
async function found(it: BrokerWorld): Promise<void> {
  const [first, ...others] = it.machines
  it.start(first!)
  await it.untilReady()
  for (const machine of others) it.start(machine)
  await within(it, 60_000, () => {
    const ranges = it.up.flatMap(({ node }) => node!.ranges.store.ranges().filter(({ leads }) => leads))
    const full = ranges.every(({ descriptor, joint }) => {
      return !joint && descriptor.replicas.filter(({ role }) => role === 'voter').length >= 3
    })
    return full && it.up.every(({ node }) => node!.ready) ? null : 'the cluster is not fully formed'
  })
}

async function split(it: BrokerWorld, key: string): Promise<void> {
  for (const { node } of it.up) {
    const cut = node!.ranges.splitKeyNear('inbox', Buffer.from(key))
    if (cut !== null) await it.world.resolve(node!.ranges.store.split('inbox', cut).catch(() => {}))
  }
}

/** Polls until nothing is missing. */
async function within(it: BrokerWorld, ms: number, missing: () => string | null): Promise<void> {
  const { world } = it
  const endMs = world.elapsedMs + ms
  for (;;) {
    await world.run(LOOK_MS)
    const what = missing()
    if (what === null) return
    if (world.elapsedMs > endMs) throw new Violation(`After ${ms} ms without faults: ${what}`)
  }
}
