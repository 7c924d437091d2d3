/** Runs one phase of a trial, and measures what it costs the nodes. */
import { setOnLost } from '../../../../src/loadgen/link.ts'
import { cpuMicros, rssMib } from '../../../../src/loadgen/proc.ts'
import type { LocalCluster } from '../../../harness/brokers/local-cluster.ts'
import { directoryBytes } from '../../../harness/generator/disk-cost.ts'
import { count, formatNumber } from '../../../harness/report.ts'

export interface Verdict {
  requirement: string
  result: string
  isMet: boolean
}

export interface PhaseResult {
  name: string
  /** Why the phase did not complete, or null. */
  failure: string | null
  seconds: number
  /** The size of the backlog. */
  messages: number
  /** The CPU time of all nodes. */
  cpuMicros: number
  /** The highest anonymous memory of any node. */
  memoryMib: number
  /** The highest disk use of all nodes and the backup together. */
  diskBytes: number
  notes: string[]
  verdicts: Verdict[]
}

export interface PhaseWork {
  name: string
  cluster: LocalCluster
  /** Counts towards the disk use, beside the data directories. */
  directory: string
  messages: number
  /** Does the work, and may add to the notes and verdicts. */
  run(result: PhaseResult): Promise<unknown>
  /** Returns the number of messages that are done, for the progress line. */
  done?: (() => number) | undefined
}

const SAMPLE_MS = 250
const SAMPLES_PER_DISK = 8
const SAMPLES_PER_LINE = 120

/** Never rejects. A client that the broker disconnects fails the phase. */
export async function measurePhase({ name, cluster, directory, messages, run, done }: PhaseWork): Promise<PhaseResult> {
  const costs = { seconds: 0, cpuMicros: 0, memoryMib: 0, diskBytes: 0 }
  const result: PhaseResult = { name, failure: null, messages, ...costs, notes: [], verdicts: [] }
  const pids = () => cluster.running.map(({ child }) => child.pid)
  const cpu = new Map(pids().map((pid) => [pid, cpuMicros(pid) ?? 0]))
  const beganMs = performance.now()
  const sample = (withDisk: boolean) => {
    result.seconds = (performance.now() - beganMs) / 1_000
    for (const pid of pids()) {
      const before = cpu.get(pid) ?? 0
      cpu.set(pid, cpuMicros(pid) ?? before)
      result.cpuMicros += cpu.get(pid)! - before
      result.memoryMib = Math.max(result.memoryMib, rssMib(pid, 'RssAnon') ?? 0)
    }
    if (!withDisk) return
    const directories = [directory, ...cluster.nodes.map(({ target }) => target.directory!)]
    const bytes = directories.reduce((sum, each) => sum + directoryBytes(each), 0)
    result.diskBytes = Math.max(result.diskBytes, bytes)
  }
  let samples = 0
  const sampler = setInterval(() => {
    sample(++samples % SAMPLES_PER_DISK === 0)
    if (samples % SAMPLES_PER_LINE !== 0) return
    const progress = done === undefined ? '' : `${count(done())} messages, `
    process.stderr.write(`  ${name}, after ${formatNumber(result.seconds)} s: ${progress}${peaksOf(result)}\n`)
  }, SAMPLE_MS)
  try {
    await Promise.race([run(result), new Promise((_, reject) => setOnLost(reject))])
  } catch (error) {
    result.failure = (error as Error).message
  }
  clearInterval(sampler)
  sample(true)
  return result
}

export function describePhase(result: PhaseResult): string {
  const { name, failure, seconds, messages, cpuMicros, notes, verdicts } = result
  const rates = `${count(messages / seconds)} messages a second, ${formatNumber(cpuMicros / messages)} µs of CPU time each`
  return [
    `${name}: ${formatNumber(seconds)} s, ${failure === null ? rates : 'FAILED'}, ${peaksOf(result)}`,
    ...(failure === null ? [] : [failure]),
    ...notes,
    ...verdicts.map(({ requirement, result, isMet }) => `${requirement}: ${result}${isMet ? '' : ' (MISSED)'}`),
  ].join('\n    ')
}

function peaksOf({ memoryMib, diskBytes }: PhaseResult): string {
  return `at most ${formatNumber(memoryMib)} MiB of memory in a node and ${formatNumber(diskBytes / 1e9)} GB of disk in all`
}
