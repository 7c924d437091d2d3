import { setTimeout as delay } from 'node:timers/promises'
import type { ReplicaChange } from '../../../src/kv/store/lifecycle/replica-change.ts'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import { Fleet, type FleetOptions, type Member } from './fleet.ts'
import type { Audit, LoadOptions } from './load.ts'

/** Prints a progress line. */
export type ProgressLog = (line: string) => void

const VALUE_BYTES = 200
const KEYS = 1_000_000
const NOTHING = undefined as never

const LOAD: Omit<LoadOptions, 'parts'> = {
  rate: 0,
  inFlight: 512,
  valueBytes: VALUE_BYTES,
  once: false,
  keys: KEYS,
  fill: false,
}

export interface ThroughputOptions extends FleetOptions {
  rate: number
  inFlight: number
  warmupMs: number
  ms: number
}

export type Metrics = Record<string, number | string>

/** Measures the mutations of a client that runs in the first store's process. */
export async function throughput(options: ThroughputOptions, log: ProgressLog): Promise<Metrics> {
  const { rate, inFlight, warmupMs, ms, ranges } = options
  const fleet = await Fleet.start(options)
  try {
    const { calls } = fleet.stores[0]!
    await calls.call('begin', { ...LOAD, rate, inFlight, parts: ranges })
    log(`warming up for ${warmupMs / 1_000} s`)
    await delay(warmupMs)
    const before = await metrics(fleet)
    const measured = await calls.call('measure', { ms })
    const after = await metrics(fleet)
    const leaders = [...(await fleet.ranges()).values()].map((all) => all.filter(({ leads }) => leads).length)
    await calls.call('end', NOTHING)
    const each = (of: keyof typeof before) => (after[of] - before[of]) / measured.count
    return {
      ...measured,
      perSecond: Math.round(measured.perSecond),
      cpuMicrosEach: round(each('cpuMicros')),
      syncsEach: round(each('syncs'), 4),
      batchesEach: round(each('batches'), 4),
      messagesEach: round(each('messages'), 4),
      entriesEach: round(each('entries'), 4),
      leaders: leaders.join('/'),
    }
  } finally {
    await fleet.end('stop')
  }
}

/** Returns the counters of all stores. Log entries are counted once, not per replica. */
async function metrics(fleet: Fleet) {
  const ranges = (await fleet.ranges()).get(fleet.stores[0]!)!
  const entries = ranges.reduce((sum, { index }) => sum + index, 0)
  return { ...(await fleet.metrics()), entries }
}

export interface FailureOptions extends FleetOptions {
  rounds: number
  /** The failure to inject into the store that leads the most ranges. */
  failure: 'kill' | 'stop' | 'cut'
  rate: number
}

export interface Failures extends Audit {
  /** For each round, the time from the failure until every range had acknowledged a new mutation. */
  recoveriesMs: number[]
}

/** How long a paused or partitioned store stays down after the others have recovered. */
const SILENT_MS = 2_000

/**
 * Repeatedly fails the store with the most leaders under load, then checks that every acknowledged write exists exactly
 * once.
 */
export async function failures(options: FailureOptions, log: ProgressLog): Promise<Failures> {
  const { rounds, failure, rate, ranges } = options
  const fleet = await Fleet.start({ ...options, forwarded: failure === 'cut' })
  try {
    const { calls } = fleet.client
    const recoveriesMs: number[] = []
    await calls.call('begin', { ...LOAD, rate, once: true, parts: ranges })
    for (let round = 1; round <= rounds; round++) {
      const victim = await fleet.busiest()
      // Randomize the moment of the failure.
      await delay(200 + Math.random() * 300)
      await calls.call('mark', NOTHING)
      await fail(fleet, victim, failure)
      const ms = Math.round(await calls.call('recovered', NOTHING))
      recoveriesMs.push(ms)
      log(`round ${round}: ${failure} of ${victim.name}, ${ms} ms`)
      await heal(fleet, victim, failure)
      await fleet.led()
    }
    await calls.call('end', NOTHING)
    await fleet.agree()
    return { ...(await calls.call('audit', NOTHING)), recoveriesMs }
  } finally {
    await fleet.end()
  }
}

async function fail(fleet: Fleet, victim: Member, failure: FailureOptions['failure']): Promise<void> {
  if (failure === 'kill') await victim.kill()
  else if (failure === 'stop') victim.signal('SIGSTOP')
  else fleet.cut(victim)
}

async function heal(fleet: Fleet, victim: Member, failure: FailureOptions['failure']): Promise<void> {
  if (failure === 'kill') return fleet.restart(victim)
  await delay(SILENT_MS)
  if (failure === 'stop') victim.signal('SIGCONT')
  else fleet.heal()
}

export interface MoveOptions extends FleetOptions {
  /** Size of the range to move. */
  bytes: number
  rate: number
  /** How long the load is measured before the move. */
  beforeMs: number
}

/** Value size for the initial fill. It is larger than that of the measured load, to fill the range quickly. */
const FILL_VALUE_BYTES = 1_024
const SAMPLE_MS = 1_000
const CHANGES_MAX = 100
const ELECTION_MS_MAX = 60_000

/** Moves one replica of a large range to a new store, under load. */
export async function move(options: MoveOptions, log: ProgressLog): Promise<{ metrics: Metrics; rssMib: number[][] }> {
  const { bytes, rate, beforeMs } = options
  const fleet = await Fleet.start({ ...options, ranges: 1 })
  const rssMib: number[][] = []
  const sampler = setInterval(() => rssMib.push(fleet.rssMib().map(Math.round)), SAMPLE_MS)
  try {
    const { calls } = fleet.client
    const keys = Math.ceil(bytes / FILL_VALUE_BYTES)
    const fill = { ...LOAD, inFlight: 1_024, valueBytes: FILL_VALUE_BYTES, keys, fill: true, parts: 1 }
    await calls.call('begin', fill)
    await calls.call('filled', NOTHING)
    await calls.call('end', NOTHING)
    log(`wrote ${keys} keys of ${FILL_VALUE_BYTES} bytes`)
    await calls.call('begin', { ...LOAD, rate, once: true, parts: 1 })
    const before = await calls.call('measure', { ms: beforeMs })
    log(`before: p99 ${before.p99} ms`)
    const newStore = await fleet.grow('s4')
    const from = await replicaOf(fleet, { leads: false })
    const beganMs = performance.now()
    await calls.call('measuring', NOTHING)
    await changeReplicas(fleet, [{ store: newStore.name, role: 'learner' }])
    await caughtUp(fleet, newStore)
    const copiedMs = performance.now() - beganMs
    const during = await calls.call('measured', NOTHING)
    log(`copied in ${Math.round(copiedMs)} ms, p99 ${during.p99} ms`)
    await calls.call('measuring', NOTHING)
    await changeReplicas(fleet, [
      { store: newStore.name, role: 'voter' },
      { store: from.name, role: 'none' },
    ])
    const after = await calls.call('measured', NOTHING)
    log(`new replica promoted and old one removed: p99 ${after.p99} ms`)
    await calls.call('end', NOTHING)
    await fleet.agree()
    const audit = await calls.call('audit', NOTHING)
    const peaks = fleet.stores.map((_, i) => Math.max(...rssMib.map((row) => row[i] ?? 0)))
    const metrics = {
      copiedMs: Math.round(copiedMs),
      mibPerSecond: round(bytes / 1_048_576 / (copiedMs / 1_000)),
      p99BeforeMs: before.p99,
      p99Ms: during.p99,
      maxMs: during.max,
      p99VotesMs: after.p99,
      failed: during.failed + after.failed,
      ...audit,
      rssPeakMib: peaks.join('/'),
    }
    return { metrics, rssMib }
  } finally {
    clearInterval(sampler)
    await fleet.end('stop')
  }
}

/** Returns the leader or a follower of the only range. During an election, it waits. */
async function replicaOf(fleet: Fleet, { leads }: { leads: boolean }): Promise<Member> {
  const deadlineMs = performance.now() + ELECTION_MS_MAX
  while (performance.now() < deadlineMs) {
    const found = [...(await fleet.ranges())].find(([, ranges]) => ranges[0]?.leads === leads)
    if (found !== undefined) return found[0]
    await delay(100)
  }
  throw new Error(`The range has had no ${leads ? 'leader' : 'follower'} for ${ELECTION_MS_MAX} ms`)
}

async function caughtUp(fleet: Fleet, newStore: Member): Promise<void> {
  for (;;) {
    const all = await fleet.ranges()
    const most = Math.max(...[...all.values()].flat().map(({ index }) => index))
    const own = all.get(newStore)?.[0]?.index ?? 0
    // The new replica has caught up once its lag is similar to that of the voters.
    if (own > 0 && most - own < 1_000) return
    await delay(100)
  }
}

/**
 * Retries a replica change, as the balancer does, because the leader may not know yet that the learner has caught up.
 */
async function changeReplicas(fleet: Fleet, changes: ReplicaChange[]): Promise<void> {
  for (let tries = 1; ; tries++) {
    const leader = await replicaOf(fleet, { leads: true })
    try {
      return await leader.calls.call('change', { range: 'inbox-1', changes })
    } catch (error) {
      if (tries === CHANGES_MAX) throw error
      await delay(100)
    }
  }
}

export interface IdleOptions extends FleetOptions {
  settleMs: number
  ms: number
}

/** Measures the CPU of idle ranges in percent of a core, in total and per store. */
export async function idle(options: IdleOptions, log: ProgressLog): Promise<Metrics> {
  const fleet = await Fleet.start(options)
  try {
    log(`${options.ranges} ranges have leaders; waiting ${options.settleMs / 1_000} s`)
    await delay(options.settleMs)
    const cpu = () => fleet.stores.map(({ pid }) => cpuMicros(pid) ?? 0)
    const before = cpu()
    await delay(options.ms)
    const percent = cpu().map((micros, i) => (micros - before[i]!) / options.ms / 10)
    return {
      ranges: options.ranges,
      percentOfACore: round(percent.reduce((sum, each) => sum + each, 0)),
      each: percent.map((share) => round(share)).join('/'),
      rssMib: fleet.rssMib().map(Math.round).join('/'),
    }
  } finally {
    await fleet.end('stop')
  }
}

function round(value: number, digits = 2): number {
  return Number(value.toFixed(digits))
}
