import type { History } from '../durability/checker.ts'
import { ChaosChecker, type CheckName, type Finding } from './checker.ts'
import { Cluster, type ClusterOptions } from './cluster.ts'
import { describeOutage, planOutages } from './connectors/outages.ts'
import type { TargetType } from './connectors/target.ts'
import { ConnectorWorkload } from './connectors/workload.ts'
import { CONSUMER_SETTINGS, ConsumerDriver } from './consumers/driver.ts'
import { DelayedWorkload } from './delayed/workload.ts'
import { describeFault, planRound, type Round, type RoundOptions } from './plan.ts'
import { PRESENCE_ON, PresenceWorkload } from './presence/workload.ts'
import { Probes } from './probes.ts'
import { RuleDriver } from './rules/driver.ts'
import { performFaults } from './slow-node.ts'
import { StreamDriver } from './streams/driver.ts'
import { ChaosWorkload } from './workload.ts'

export interface ChaosOptions extends ClusterOptions, Pick<RoundOptions, 'throttles' | 'slowNodeEvery'> {
  seed: number
  /** No round but the first starts after this time, in ms. */
  ms: number
  /** Length of the part of each round in which faults start, in ms. */
  roundMs: number
  rate: number
  /** The number of devices in each round's storm. Default 0. */
  storm?: number
  without: readonly CheckName[]
  /** Whether to turn presence on and check it. Default false. */
  presence?: boolean
  /** Whether to publish delayed messages and check them. Default false. */
  delayed?: boolean
  /** Whether to write and read streams, and check them. Default false. */
  streams?: boolean
  /** Whether to send messages through rules, and check their outputs. Default false. */
  rules?: boolean
  /** Whether to run consumers with small windows and queues, and check what is dropped. Default false. */
  consumers?: boolean
  /** Whether the workload's small load counts as busy, so that its group's queue is divided. That needs four nodes. */
  divide?: boolean
  /** The connectors to run. Default: none. */
  connectors?: readonly TargetType[]
  /**
   * At the end of a round, missing messages count as lost after this long without a delivery, in ms. It must exceed a
   * node lease plus an election.
   */
  silenceMs?: number
  /** A fixed list of rounds to run. By default the seed decides the faults. */
  plan?: readonly Round[]
  /** Runs in each round beside its plan, to inject and repair faults that depend on what the clients have seen. */
  script?: (cluster: Cluster, history: History) => Promise<void>
}

export interface RoundReport {
  round: number
  /** Time since the start of the run, in ms. */
  atMs: number
  faults: string[]
  acknowledged: number
  /** Time from the end of the last fault until all nodes are ready, in ms, or null if they never were. */
  healMs: number | null
  /** Time until all clients have received their messages, in ms. */
  drainMs: number
  /** Memory of each node at the end of the round, or null if it is down. */
  rssMib: (number | null)[]
  findings: Finding[]
}

export interface ChaosReport {
  options: ChaosOptions
  rounds: RoundReport[]
  /** Faults by kind. */
  faults: Record<string, number>
  counts: Record<string, number>
  findings: Finding[]
  /** Log lines above WARN. */
  errors: string[]
  rssMibMax: number[]
  /** Why network faults were disabled, or null if they were enabled. */
  noNetwork: string | null
}

const SILENCE_MS = 30_000
const SAMPLE_MS = 2_000
/** A `spreadLoad` that the workload exceeds. */
const BUSY_LOAD = 20
/** The run ends after this many findings, because more would add no information. */
const FINDINGS_MAX = 500

/**
 * Runs rounds of faults under load. After each round the cluster must recover and deliver every acknowledged message.
 */
export async function chaos(options: ChaosOptions, log: (line: string) => void): Promise<ChaosReport> {
  const { seed, without, rate, silenceMs = SILENCE_MS } = options
  const set = [
    ...(options.presence ? [PRESENCE_ON] : []),
    ...(options.consumers ? CONSUMER_SETTINGS : []),
    ...options.set,
  ]
  const cluster = await Cluster.start({ ...options, set })
  const createChecker = (history: History) => new ChaosChecker(history, without, cluster.faultLog)
  const crowd = new ChaosWorkload({ cluster, seed, rate, silenceMs, createChecker, log })
  const probes = new Probes(cluster, crowd.checker, seed)
  const connectors = new ConnectorWorkload(crowd.history, log)
  const presence = options.presence ? new PresenceWorkload(crowd) : null
  const delayed = options.delayed ? new DelayedWorkload(cluster, crowd.checker, seed) : null
  const streams = options.streams ? new StreamDriver(cluster, crowd.checker, options) : null
  const rules = options.rules ? new RuleDriver(cluster, crowd.checker, seed) : null
  const consumers = options.consumers ? new ConsumerDriver(cluster, crowd.checker, seed) : null
  const rssMibMax = cluster.nodes.map(() => 0)
  const sampler = setInterval(() => {
    cluster.rssMib().forEach((mib, i) => {
      rssMibMax[i] = Math.max(rssMibMax[i]!, mib ?? 0)
    })
  }, SAMPLE_MS)
  const rounds: RoundReport[] = []
  try {
    if (cluster.noNetwork !== null) log(`network faults are disabled: ${cluster.noNetwork}`)
    await connectors.start(cluster, options.connectors ?? [])
    await presence?.start(cluster)
    if (options.divide) await cluster.nodes[0]!.call('PUT', '/balancers/rules/spreadLoad', { value: BUSY_LOAD })
    await crowd.start()
    await delayed?.start()
    await streams?.start()
    await rules?.start()
    const beganMs = performance.now()
    const roundsMax = options.plan?.length ?? Number.POSITIVE_INFINITY
    for (let round = 1; round <= roundsMax && (round === 1 || performance.now() - beganMs < options.ms); round++) {
      const at = { round, atMs: performance.now() - beganMs }
      rounds.push({
        ...at,
        ...(await playRound(
          round,
          { options, cluster, crowd, probes, delayed, streams, rules, consumers, connectors, presence },
          log,
        )),
      })
      if (crowd.checker.findings.length > FINDINGS_MAX) break
    }
    const partitions = options.divide ? await countPartitions(cluster) : null
    crowd.end()
    presence?.end()
    delayed?.end()
    streams?.end()
    rules?.end()
    for (const line of await cluster.check()) crowd.checker.report('damage', '-', line)
    return {
      options,
      rounds,
      rssMibMax,
      noNetwork: cluster.noNetwork,
      faults: { ...Object.fromEntries(cluster.counts), ...connectors.outages },
      counts: {
        ...crowd.checker.counts,
        subacksProbed: probes.passed,
        subacksExcused: probes.excused,
        ...probes.counters,
        stormArrivals: crowd.stormArrivals,
        delayedSyncs: cluster.delayedSyncs,
        demotions: cluster.countLogged('Slow node: transferring its leaderships'),
        evictions: cluster.countLogged('Slow node: moving its clients'),
        ...(partitions !== null && { partitions }),
        ...connectors.counts,
        ...delayed?.counts,
        ...streams?.counts,
        ...rules?.counts,
        ...consumers?.counts,
        ...presence?.checker.counts,
      },
      findings: crowd.checker.findings,
      errors: cluster.errors,
    }
  } finally {
    clearInterval(sampler)
    crowd.end()
    presence?.end()
    delayed?.end()
    streams?.end()
    rules?.end()
    consumers?.end()
    await cluster.end()
    await connectors.end()
  }
}

async function countPartitions({ nodes }: Cluster): Promise<number> {
  const path = `/tenants/default/queues/${encodeURIComponent('$share/g/t/#')}`
  return (await nodes[0]!.call<{ partitions: number }>('GET', path)).partitions
}

interface Stage {
  options: ChaosOptions
  cluster: Cluster
  crowd: ChaosWorkload
  probes: Probes
  delayed: DelayedWorkload | null
  streams: StreamDriver | null
  rules: RuleDriver | null
  consumers: ConsumerDriver | null
  connectors: ConnectorWorkload
  presence: PresenceWorkload | null
}

async function playRound(
  round: number,
  { options, cluster, crowd, probes, delayed, streams, rules, consumers, connectors, presence }: Stage,
  log: (line: string) => void,
): Promise<Omit<RoundReport, 'round' | 'atMs'>> {
  const { checker } = crowd
  const { seed, roundMs: ms } = options
  const plan = options.plan?.[round - 1] ?? planRound(seed, round, { ...options, ms, powers: cluster.powers })
  const outages = options.connectors?.length ? planOutages(seed, round, plan) : []
  log(`round ${round}: ${plan.length} faults`)
  const before = crowd.acknowledged
  const findingsBefore = checker.findings.length
  await consumers?.start(round)
  crowd.begin()
  crowd.scheduleStorms(plan)
  probes.begin()
  delayed?.begin()
  streams?.begin()
  rules?.begin()
  presence?.begin()
  await Promise.all([
    performFaults(plan, { cluster, checker, log }),
    connectors.perform(outages),
    consumers?.load(ms),
    options.script?.(cluster, crowd.history),
  ])
  crowd.calm()
  delayed?.calm()
  streams?.calm()
  rules?.calm()
  const endedMs = performance.now()
  const healMs = await cluster.whole().catch((error: unknown) => {
    checker.report('unhealed', '-', `round ${round}: ${(error as Error).message}`)
    return null
  })
  await probes.end()
  await crowd.drain()
  await connectors.drain(options.silenceMs ?? SILENCE_MS)
  await delayed?.drain(options.silenceMs ?? SILENCE_MS)
  await streams?.verify(options.silenceMs ?? SILENCE_MS)
  await rules?.verify(options.silenceMs ?? SILENCE_MS)
  const drainMs = performance.now() - endedMs
  await probes.ghosts()
  await presence?.verify([delayed, streams, rules].flatMap((workload) => workload?.clients ?? []))
  delayed?.verify()
  await consumers?.verify(options.silenceMs ?? SILENCE_MS)
  for (const crash of cluster.crashes.splice(0)) checker.report('crash', '-', crash)
  crowd.verify()
  const findings = checker.findings.slice(findingsBefore)
  const acknowledged = crowd.acknowledged - before
  const healed = healMs === null ? 'did not recover' : `recovered after ${Math.round(healMs)} ms`
  log(
    `round ${round}: ${acknowledged} acknowledged, ${healed}, drained after ${Math.round(drainMs)} ms, ${findings.length} findings`,
  )
  for (const { kind, session, detail } of findings.slice(0, 20)) log(`  ${kind} ${session}: ${detail}`)
  const faults = [...plan.map(describeFault), ...outages.map(describeOutage)]
  return { faults, acknowledged, healMs, drainMs, rssMib: cluster.rssMib(), findings }
}
