/** A worker process that runs the seeds it is sent, one at a time. */
import { THRESHOLD_DEFAULTS } from '../../src/domain/thresholds.ts'
import { crossings, SMALL_VALUES, useThresholds } from './reference/thresholds.ts'
import type { Counts } from './stores/run.ts'

export interface Task {
  /** Whether to simulate only stores, or whole brokers with the general workload or that of streams, rules, consumers or damage. */
  world: 'stores' | 'broker' | 'streams' | 'rules' | 'changed' | 'consumers' | 'damage'
  seed: number
  /** The options for the run. */
  options: object
}

export interface Outcome {
  seed: number
  counts: Counts | null
  /** The error message, if the run failed. */
  error: string
  cpuMs: number
}

/** The workloads hardly ever fill a span of the default size, so two seeds in three make smaller packs. */
const SPANS = [THRESHOLD_DEFAULTS.spanEntries, ...SMALL_VALUES.spanEntries]

process.on('message', async ({ world, seed, options }: Task) => {
  const began = process.cpuUsage()
  const outcome: Outcome = { seed, counts: null, error: '', cpuMs: 0 }
  useThresholds({ spanEntries: SPANS[seed % SPANS.length]! })
  const packsBefore = crossings().spanEntries!
  try {
    outcome.counts = await runIn(world, seed, options)
    if (world !== 'stores') outcome.counts.packs = crossings().spanEntries! - packsBefore
  } catch (error) {
    outcome.error = error instanceof Error ? (error.stack ?? error.message) : String(error)
  }
  const { user, system } = process.cpuUsage(began)
  outcome.cpuMs = (user + system) / 1_000
  process.send!(outcome)
})

async function runIn(world: Task['world'], seed: number, options: object): Promise<Counts> {
  if (world === 'broker') return (await (await import('./world/run.ts')).run(seed, options)).counts
  if (world === 'streams') return (await import('./world/stream-check.ts')).runStreams(seed, options)
  if (world === 'changed') return (await import('./world/changed-check.ts')).runChanged(seed, options)
  if (world === 'rules') return (await import('./world/rule-check.ts')).runRules(seed, options)
  if (world === 'consumers') return (await import('./world/drop-check.ts')).runConsumers(seed, options)
  if (world === 'damage') return (await import('./world/damage/run.ts')).runDamage(seed, options)
  return (await import('./stores/run.ts')).run(seed, options)
}
