/** The `tenants` benchmark: how each cost of running a service grows with its number of tenants. */
import { type Command, Option } from 'commander'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { positive } from '../../harness/arguments.ts'
import { liveBytes } from '../../harness/brokers/heap.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { type Context, MEASUREMENTS, TIMED_SIGN_UPS, timed, untilListed } from './measurements.ts'
import { Service, type ServiceOptions } from './service.ts'

interface Options extends ServiceOptions {
  tenants: string[]
  parts: (keyof typeof MEASUREMENTS)[]
  seconds: number
  signUps: number
}

export function tenantsCommand(program: Command): void {
  const parts = Object.keys(MEASUREMENTS)
  program
    .command('tenants')
    .description('grow a secured cluster to many tenants, and measure idling, requests and operations at each size')
    .option('--tenants <n...>', 'numbers of tenants', ['500', '5000', '50000'])
    .option('--sign-ups <n>', 'tenants that sign up through the API; further ones are restored copies', positive, 5_000)
    .addOption(new Option('--parts <names...>', 'what to measure').choices(parts).default(parts))
    .option('--seconds <n>', "duration of idling, and of the busy tenant's rounds together", positive, 15)
    .option('--checkout <directory>', 'run the FlockMQ that is built in this checkout')
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
    .action(async (options: Options) => void process.stdout.write(`${await measure(options)}\n`))
}

async function measure(options: Options): Promise<string> {
  const sizes = [...new Set(options.tenants.map((text) => positive(text)))].sort((a, b) => a - b)
  const [service, control] = await Promise.all([
    Service.start(options),
    options.parts.includes('busy') ? Service.start(options) : null,
  ])
  setOnLost((error) => process.stderr.write(`${error}\n`))
  const rows = new Map<string, string[]>()
  const report = (row: string, value: string) => {
    rows.set(row, [...(rows.get(row) ?? [row]), value])
    process.stderr.write(`${service.tenants} tenants: ${row}: ${value}\n`)
  }
  const context: Context = { service, control, options, report }
  // The last node is left out, because its restarts empty its caches.
  const steady = service.cluster.nodes.slice(0, -1)
  const heapBytes = async () => (await liveBytes(service.cluster, steady)) / steady.length
  try {
    await control?.growTo(1)
    // The first use of each route and of TLS loads code and starts processes.
    for (const _ of service.cluster.nodes) await service.signUp({ tls: true })
    await MEASUREMENTS.requests({ ...context, report: () => {} })
    let before = { size: service.tenants, bytes: await heapBytes() }
    for (const size of sizes) {
      await timed(context, 'growing to this size', 1, async () => {
        await service.growTo(Math.min(options.signUps, size - TIMED_SIGN_UPS))
        await service.copyTo(size - TIMED_SIGN_UPS)
        await service.settle()
      })
      await timed(context, 'sign-up', size - service.tenants, () => service.signUp({ tls: true }))
      await untilListed(service, size)
      const bytes = await heapBytes()
      report('heap of a node, MiB', formatNumber(bytes / 2 ** 20))
      report('heap per added tenant, KiB', formatNumber((bytes - before.bytes) / (size - before.size) / 1_024))
      before = { size, bytes }
      for (const part of options.parts) await MEASUREMENTS[part](context)
      report('retries so far', String(service.retries))
    }
    return table(['tenants', ...sizes.map(String)], [...rows.values()])
  } catch (error) {
    for (const { name, child } of service.cluster.nodes) process.stderr.write(`${name}: ${child.output()}\n`)
    throw error
  } finally {
    await Promise.all([service.stop(), control?.stop()])
  }
}
