/** The `workers` benchmark: the CPU time per message of each process of a node, at several values of `node.workers`. */
import { readFileSync } from 'node:fs'
import type { Command } from 'commander'
import { childrenOf, parseCpuMicros } from '../../src/loadgen/proc.ts'
import { completeSpec } from '../../src/loadgen/spec.ts'
import { type Broker, startBroker } from '../harness/brokers/index.ts'
import { count, formatNumber, table } from '../harness/report.ts'
import { generate } from '../harness/scenarios/run.ts'
import { until } from '../harness/until.ts'

interface Load {
  workers: string[]
  seconds: number
  qos: 0 | 1
  persistent?: boolean
}

const HEADER = ['workers', 'msg/s', 'CPU us', 'main us', 'main %', 'each worker us']

export function workersCommand(program: Command): void {
  program
    .command('workers')
    .description(
      'CPU time per message of the main process and of each worker, for 500 pairs with one message in flight',
    )
    .option('--workers <n...>', 'values of node.workers', ['1', '2', '4'])
    .option('--seconds <n>', 'duration of each measurement', Number, 5)
    .option('--qos <n>', 'QoS of the clean pairs', Number, 0)
    .option('--persistent', 'use persistent subscribers at QoS 1')
    .action(async (load: Load) => {
      const rows: string[][] = []
      for (const workers of load.workers) rows.push(await measure(workers, load))
      process.stdout.write(`${table(HEADER, rows)}\n`)
    })
}

async function measure(workers: string, { seconds, qos, persistent }: Load): Promise<string[]> {
  const set = [`node.workers=${workers}`]
  const place = { host: '127.0.0.1', port: 0, pid: 0, apiPort: 0 }
  const broker = await startBroker({ name: 'flockmq', ...place, mosquittoConf: [], set, allCores: true })
  try {
    await until('all workers have started', () => isWhole(broker))
    const pids = [broker.target.pid, ...childrenOf(broker.target.pid)]
    const load = { onePerSegment: true, seconds, warmup: 2 }
    const spec = persistent ? completeSpec('persistent-online', load) : completeSpec('pairs', { ...load, qos })
    // The processes are sampled with each progress line after the warm-up, which gives each one's share of the total.
    const samples: number[][] = []
    const sample = () => samples.push(pids.map((pid) => parseCpuMicros(readFileSync(`/proc/${pid}/stat`, 'latin1'))))
    const measured = await generate(broker, spec, ({ at }) => at >= spec.warmup && sample(), { shared: true })
    if (samples.length < 2) throw new Error('The run was too short to sample the processes: raise --seconds')
    if (measured.lost > 0) throw new Error(`${measured.lost} messages were lost with node.workers=${workers}`)
    const used = samples.at(-1)!.map((micros, i) => micros - samples[0]![i]!)
    const total = used.reduce((sum, micros) => sum + micros)
    const perMessage = measured.cpuMicrosPerMessage!
    const [main, ...others] = used.map((micros) => formatNumber((perMessage * micros) / total))
    const share = formatNumber((100 * used[0]!) / total)
    return [workers, count(measured.receivedPerSecond), formatNumber(perMessage), main!, share, others.join(' ') || '-']
  } finally {
    await broker.stop()
  }
}

async function isWhole({ target }: Broker): Promise<boolean> {
  const response = await fetch(`http://${target.host}:${target.apiPort}/readyz`)
  const { ready, reasons } = (await response.json()) as { ready: boolean; reasons: unknown[] }
  return ready && reasons.length === 0
}
