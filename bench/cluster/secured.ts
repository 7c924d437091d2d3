/** The `secured` benchmark: the same load on three FlockMQ nodes and on three NATS servers, with TLS and passwords. */
import { setTimeout as delay } from 'node:timers/promises'
import { Argument, type Command, Option } from 'commander'
import { BackEnd } from '../../src/loadgen/fleet/back-end.ts'
import { measurementOf, startBackEnd } from '../../src/loadgen/fleet/run.ts'
import { rssMib } from '../../src/loadgen/proc.ts'
import { probeEndpoint } from '../../src/loadgen/remote/endpoint.ts'
import type { BenchResult } from '../../src/loadgen/remote/result.ts'
import { completeSpec } from '../../src/loadgen/spec.ts'
import { integerFrom } from '../harness/arguments.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { NatsCluster } from '../harness/brokers/nats.ts'
import { type Accounts, createAccounts, initSecure, runProgram, tlsBroker } from '../harness/brokers/security.ts'
import { fleetSpec, untilOnline, withFleet } from '../harness/clients/devices.ts'
import { formatNumber, medianOf, table } from '../harness/report.ts'
import { until } from '../harness/until.ts'

const BROKERS = ['flockmq', 'nats', 'nats-sync'] as const
type Broker = (typeof BROKERS)[number]
const LOADS = { pairs: measurePairs, fleet: measureFleet }
type Load = keyof typeof LOADS

interface Given {
  brokers: Broker[]
  devices: number
  rate: number
  arrival: number
  limit: number
  warmup: number
  seconds: number
  rounds: number
}

interface Servers {
  /** The ports of the TLS listeners. */
  ports: number[]
  pids: number[]
  accounts: Accounts
  cpuMicros(): number
  stop(): Promise<void>
}

type Sample = Record<string, number>

const log = (line: string) => void process.stderr.write(`${line}\n`)

export function securedCommand(program: Command): void {
  const brokers = new Option('--brokers <names...>', 'brokers to measure; nats-sync has "sync_interval: always"')
  program
    .command('secured')
    .description('persistent pairs, and a fleet with a back end, on three nodes with TLS and passwords, beside NATS')
    .addArgument(new Argument('[load...]').choices(Object.keys(LOADS)).default(Object.keys(LOADS)))
    .addOption(brokers.choices(BROKERS).default(BROKERS))
    .option('--devices <n>', 'devices of the fleet', integerFrom(1), 200)
    .option('--rate <n>', 'messages per second of all devices', integerFrom(1), 1000)
    .option('--arrival <seconds>', 'time over which the devices start', integerFrom(0), 5)
    .option('--limit <seconds>', 'longest further wait until all devices are online', integerFrom(1), 120)
    .option('--warmup <n>', 'seconds of load before the measurement', integerFrom(0), 8)
    .option('--seconds <n>', 'duration of each measurement', integerFrom(1), 10)
    .option('--rounds <n>', 'runs per load and broker; the median is reported', integerFrom(1), 1)
    .action(async (loads: Load[], given: Given) => {
      for (const load of loads) process.stdout.write(`${await compare(load, given)}\n\n`)
    })
}

/** Runs one load on the brokers in alternation, each time on a new cluster, and formats the medians. */
async function compare(load: Load, given: Given): Promise<string> {
  const results = given.brokers.map((broker) => ({ broker, runs: [] as Sample[] }))
  // NATS gets the certificate and the logins that FlockMQ has generated.
  let accounts: Accounts | undefined
  const start = async (broker: Broker) => {
    if (broker === 'flockmq') return await startFlockmq(given.devices)
    if (accounts === undefined) {
      const servers = await startFlockmq(given.devices)
      accounts = servers.accounts
      await servers.stop()
    }
    return await startNats(accounts, broker === 'nats-sync')
  }
  for (let round = 1; round <= given.rounds; round++) {
    for (const { broker, runs } of results) {
      const label = `${round}/${given.rounds} ${load} ${broker}`
      try {
        const servers = await start(broker)
        accounts = servers.accounts
        runs.push(await LOADS[load](servers, given).finally(servers.stop))
        log(`${label}: ${JSON.stringify(runs.at(-1))}`)
      } catch (error) {
        process.exitCode = 1
        log(`${label} failed: ${(error as Error).message}`)
      }
    }
  }
  const rows = Object.keys(results.flatMap(({ runs }) => runs)[0] ?? {}).map((name) => [
    name,
    ...results.map(({ runs }) => {
      const values = runs.map((run) => run[name]!)
      // A median would hide a loss in one of the runs.
      return runs.length === 0 ? '' : formatNumber(name === 'lost' ? Math.max(...values) : medianOf(values))
    }),
  ])
  return table([load, ...given.brokers], [['completed runs', ...results.map(({ runs }) => `${runs.length}`)], ...rows])
}

async function startFlockmq(devices: number): Promise<Servers> {
  const setup = await initSecure()
  const set = (['cert', 'key', 'ca'] as const).map((file) => `rpc.tls.${file}=${setup[file]}`)
  const cluster = await LocalCluster.start({ nodes: 3, set, nodeOptions: [], tlsConfig: setup.config })
  const accounts = await createAccounts(cluster, setup, devices).catch(async (error: unknown) => {
    await cluster.stop()
    throw error
  })
  return {
    ports: cluster.nodes.map(({ tlsPort }) => tlsPort),
    pids: cluster.nodes.map(({ target }) => target.pid),
    accounts,
    cpuMicros: () => cluster.cpuMicros(),
    stop: () => cluster.stop(),
  }
}

async function startNats(accounts: Accounts, syncsAlways: boolean): Promise<Servers> {
  const nats = await NatsCluster.start({ accounts, syncsAlways })
  const ports = nats.targets.map(({ port }) => port)
  try {
    // NATS creates its streams only for its first client, and may refuse clients until they have leaders.
    for (const port of ports) {
      const { url, transport } = tlsBroker(port, accounts.setup)
      const endpoint = { url: new URL(url), transport: transport!, ...accounts.backEnd }
      await until('a server accepts a client', () =>
        probeEndpoint(endpoint, completeSpec('pairs'), 'first').then(
          () => true,
          () => false,
        ),
      )
    }
    await nats.untilStored(0)
  } catch (error) {
    await nats.stop()
    throw error
  }
  const pids = nats.targets.map(({ pid }) => pid)
  return { ports, pids, accounts, cpuMicros: () => nats.cpuMicros(), stop: () => nats.stop() }
}

async function measurePairs({ ports, accounts }: Servers, { warmup, seconds }: Given): Promise<Sample> {
  const load = `bench persistent-online --in-flight 16 --warmup ${warmup} --seconds ${seconds} --json --quiet`
  const urls = ports.flatMap((port) => ['--url', `mqtts://127.0.0.1:${port}`])
  const login = ['--ca', accounts.setup.ca, '-u', accounts.backEnd.username, `--password=${accounts.backEnd.password}`]
  const result: BenchResult = JSON.parse(await runProgram(undefined, [...load.split(' '), ...urls, ...login]))
  return {
    'messages per second': result.receivedPerSecond,
    'delivery p50 ms': (result.latencyMicros?.p50 ?? NaN) / 1000,
    'delivery p99 ms': (result.latencyMicros?.p99 ?? NaN) / 1000,
    lost: result.lost,
  }
}

async function measureFleet({ ports, pids, accounts, cpuMicros }: Servers, given: Given): Promise<Sample> {
  const { devices, rate, arrival, limit, warmup, seconds } = given
  const spec = fleetSpec([], {
    brokers: ports.map((port) => ({ ...tlsBroker(port, accounts.setup), ...accounts.backEnd })),
    logins: accounts.devices,
    devices,
    arrivalSeconds: arrival,
    intervalSeconds: devices / rate,
  })
  const backEnd = new BackEnd(spec)
  try {
    await startBackEnd(backEnd, spec)
    return await withFleet(spec, log, async (fleet) => {
      const { counts, latency } = fleet.recorder
      if (!(await untilOnline(fleet, arrival + limit))) throw new Error(`Only ${counts.online} devices came online`)
      await delay(warmup * 1000)
      latency.reset()
      const [cpuBefore, acknowledgedBefore] = [cpuMicros(), counts.acknowledged]
      await delay(seconds * 1000)
      const steady = {
        'acknowledged per second': (counts.acknowledged - acknowledgedBefore) / seconds,
        cores: (cpuMicros() - cpuBefore) / seconds / 1e6,
        'resident MiB': pids.reduce((sum, pid) => sum + (rssMib(pid) ?? NaN), 0),
      }
      await fleet.stop(true)
      const result = await measurementOf(fleet, backEnd, fleet.seconds)
      return {
        'all online after, s': result.allOnlineSeconds!,
        ...steady,
        'PUBACK p50 ms': (result.latencyMicros?.p50 ?? NaN) / 1000,
        'PUBACK p99 ms': (result.latencyMicros?.p99 ?? NaN) / 1000,
        lost: result.backEnd!.lost,
      }
    })
  } finally {
    await backEnd.stop(false)
  }
}
