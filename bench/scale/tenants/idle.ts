/**
 * The `idle-tenants` benchmark: the same stored sessions in one tenant, and in one tenant each. Both clusters run at the
 * same time, so that other load on the machine affects them alike.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { positive } from '../../harness/arguments.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { WAIT_MS_MAX } from './service.ts'
import type { SilentDevices } from './silent-devices.ts'

interface Devices {
  child: ChildProcess
  connected: Promise<unknown>
  /** Rejects if a device was refused or lost its connection. */
  ended: Promise<void>
}

interface Options {
  sessions: number
  seconds: number
  checkout?: string
}

/** Connects and disconnects reach the daily usage at the end of an interval of 30 s. This time covers that write. */
const SETTLE_SECONDS = 40

export function idleTenantsCommand(program: Command): void {
  program
    .command('idle-tenants')
    .description('compare idling and a join between one tenant with many sessions and many tenants with one each')
    .option('--sessions <n>', 'stored sessions in each cluster', positive, 10_000)
    .option('--seconds <n>', 'duration of each idle window', positive, 60)
    .option('--checkout <directory>', 'run the FlockMQ that is built in this checkout')
    .action(async (options: Options) => void process.stdout.write(`${await measure(options)}\n`))
}

async function measure(options: Options): Promise<string> {
  const tenants = [1, options.sessions]
  const clusters: LocalCluster[] = []
  const devices: Devices[] = []
  const rows: string[][] = []
  const report = (row: string[]) => {
    rows.push(row)
    process.stderr.write(`${row.join(' | ')}\n`)
  }
  const compare = async (row: string, run: (cluster: LocalCluster) => Promise<number>) => {
    const [one, many] = await Promise.all(clusters.map(run))
    report([row, formatNumber(one!), formatNumber(many!), (many! / one!).toFixed(2)])
  }
  const compareCpu = (row: string, seconds: number) =>
    compare(`${row}, CPU ms/s`, async (cluster) => {
      const before = cluster.cpuMicros()
      await delay(seconds * 1_000)
      return (cluster.cpuMicros() - before) / 1_000 / seconds
    })
  try {
    for (const count of tenants) clusters.push(await start(count, options))
    for (const [i, { target }] of clusters.entries())
      devices.push(connect({ host: target.host, port: target.port, sessions: options.sessions, tenants: tenants[i]! }))
    await Promise.all(devices.map(({ connected }) => connected))
    await compareCpu(`the ${SETTLE_SECONDS} s after connecting`, SETTLE_SECONDS)
    await compareCpu('silent devices', options.seconds)
    for (const { child } of devices) if (child.connected) child.disconnect()
    await Promise.all(devices.map(({ ended }) => ended))
    await compareCpu(`the ${SETTLE_SECONDS} s after disconnecting`, SETTLE_SECONDS)
    await compareCpu('no devices', options.seconds)
    const stalls = clusters.map(({ nodes }) => nodes[0]!.child.output().split('Process stalled').length - 1)
    report(['stalls in the log so far', ...stalls.map(String), ''])
    await compare('a second node becomes ready, ms', async (cluster) => {
      const beganMs = performance.now()
      await cluster.grow(2)
      return performance.now() - beganMs
    })
    return table(['', 'one tenant', `${options.sessions} tenants`, 'ratio'], rows)
  } finally {
    for (const { child } of devices) child.kill()
    await Promise.all(clusters.map((cluster) => cluster.stop()))
  }
}

function start(tenants: number, { sessions, checkout }: Options): Promise<LocalCluster> {
  const quotas = [
    `connectionsMax=${sessions / tenants}`,
    `persistentSessionsMax=${(10 * sessions) / tenants}`,
    'persistentSessionBytesMax=100Mi',
    'inboundMessagesPerSecondMax=100',
    'connectsPerSecondMax=100000',
  ].map((quota) => `tenants.default.${quota}`)
  const set = ['plugins.tenantFromUser=true', 'mqtt.listeners.tcp.host=127.0.0.1', ...quotas]
  return LocalCluster.start({ nodes: 1, nodeOptions: [], set, checkout, msMax: WAIT_MS_MAX })
}

function connect(devices: SilentDevices): Devices {
  const child = fork(new URL('./silent-devices.ts', import.meta.url), [JSON.stringify(devices)])
  const ended = once(child, 'exit').then(([code, signal]) => {
    if (code !== 0) throw new Error(`The process of the devices failed (${code ?? signal})`)
  })
  return { child, ended, connected: Promise.race([once(child, 'message'), ended]) }
}
