/** What the `tenants` benchmark measures at each size. */
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import { runSensors, type Sample } from '../../features/rules/sensors.ts'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import type { LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { formatNumber, medianOf } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { NODES, type Service, tenantName, WAIT_MS_MAX } from './service.ts'

export interface Context {
  service: Service
  /** A cluster that has only the busy tenant. Null if that is not measured. */
  control: Service | null
  options: { seconds: number }
  report(row: string, value: string): void
}

interface TenantPage {
  tenants: { sessions: number; retained: number; configured: boolean }[]
  next: string | null
}

/** The last tenants of each size sign up one at a time. */
export const TIMED_SIGN_UPS = 30
const REQUESTS = 50
const BUSY_ROUNDS = 5
const SETTLE_MS = 5_000

export const MEASUREMENTS = { idle, requests, busy, backup, restart, join: joinNode }

/** Reports the mean elapsed time of `count` runs in a row, and the CPU time that all nodes together used per run. */
export async function timed(
  { service: { cluster }, report }: Context,
  name: string,
  count: number,
  run: (index: number) => Promise<unknown>,
): Promise<void> {
  const [beganMs, cpuMicros] = [performance.now(), cluster.cpuMicros()]
  for (let i = 0; i < count; i++) await run(i)
  const times = [performance.now() - beganMs, (cluster.cpuMicros() - cpuMicros) / 1_000]
  report(`${name}, ms / CPU ms`, times.map((ms) => formatNumber(ms / count)).join(' / '))
}

/** Waits until the list has exactly `expected` tenants with settings, a session and a retained message. */
export async function untilListed(service: Service, expected: number): Promise<void> {
  await until(`${expected} tenants are listed with their data`, async () => {
    let count = 0
    for (let after: string | null = ''; after !== null;) {
      const page: TenantPage = await service.call('GET', `/tenants?limit=1000&after=${after}`)
      count += page.tenants.filter((each) => each.configured && each.sessions > 0 && each.retained > 0).length
      after = page.next
    }
    return count === expected
  })
}

async function idle({ service: { cluster }, options: { seconds }, report }: Context): Promise<void> {
  await delay(SETTLE_MS)
  const before = cluster.cpuMicros()
  await delay(seconds * 1_000)
  report('idle, CPU ms per second', formatNumber((cluster.cpuMicros() - before) / 1_000 / seconds))
}

async function requests(context: Context): Promise<void> {
  const { service } = context
  const { cluster, tenants } = service
  const nameOf = (i: number) => tenantName(i % tenants)
  await timed(context, 'settings change', REQUESTS, (i) =>
    service.call('PUT', `/tenants/${nameOf(i)}/settings`, { settings: { connectionsMax: 1_000 + tenants } }),
  )
  await timed(context, 'list of 50 tenants', REQUESTS, (i) =>
    service.call('GET', `/tenants?limit=50&after=${nameOf(i)}`),
  )
  await timed(context, 'overview', REQUESTS, () => service.call('GET', '/overview'))
  await timed(context, 'scrape of all nodes', 3, () => cluster.metricPages())
  await timed(context, 'settings change for all', 1, async () => {
    const change = { settings: { delayedMessagesMax: tenants } }
    const { version } = await service.call<{ version: number }>('PUT', '/settings', change)
    for (const node of cluster.nodes) {
      const read = () => service.call<{ version: number }>('GET', '/settings', undefined, node)
      await until(`${node.name} has the change`, async () => (await read()).version === version)
    }
  })
}

/** Alternates between the two clusters, so that a change of the machine's speed affects both. */
async function busy({ service, control, options, report }: Context): Promise<void> {
  const run = (on: Service): Promise<Sample> => {
    const node = on.cluster.nodes[0]!
    const topic = (sensor: string) => `site/a/${sensor}/state`
    const load = { sensors: 16, inFlight: 32, warmup: 0.5, seconds: options.seconds / 10, topic }
    return runSensors(node.target, { ...load, expects: 'readings', login: on.login(0, node) })
  }
  const rounds: { among: Sample; alone: Sample }[] = []
  for (let i = 0; i < BUSY_ROUNDS; i++) rounds.push({ among: await run(service), alone: await run(control!) })
  const median = (of: (round: (typeof rounds)[number]) => number) => formatNumber(medianOf(rounds.map(of)))
  for (const where of ['among', 'alone'] as const) {
    const values = [median((round) => round[where].perSecond), median((round) => round[where].cpuMicros)]
    report(`busy tenant${where === 'alone' ? ' alone' : ''}, messages/s / CPU µs`, values.join(' / '))
  }
  const percent = median(({ among, alone }) => (100 * among.perSecond) / alone.perSecond)
  report('busy tenant, % of its rate alone', percent)
}

async function backup(context: Context): Promise<void> {
  const file = join(temporaryDirectory('tenants'), 'all.backup')
  await timed(context, 'backup', 1, () => context.service.cli('backup', file))
}

async function restart(context: Context): Promise<void> {
  const { cluster } = context.service
  const node = cluster.nodes.at(-1)!
  await node.child.stop(WAIT_MS_MAX)
  await timed(context, 'restart', 1, async () => {
    cluster.relaunch(node)
    await cluster.untilReady([node])
    await resumeNewest(context.service, node)
  })
}

/** Adds a fourth node, and then removes it, so that the next size has three again. */
async function joinNode(context: Context): Promise<void> {
  const { service } = context
  const { cluster } = service
  await timed(context, 'join', 1, async () => {
    await cluster.grow(NODES + 1)
    await resumeNewest(service, cluster.nodes[NODES]!)
  })
  await service.cli('decommission', cluster.nodes[NODES]!.name, '--yes')
  const { child, target } = cluster.nodes.pop()!
  await child.stop()
  removeDirectory(target.directory!)
}

async function resumeNewest(service: Service, node: LocalClusterNode): Promise<void> {
  const device = new Link({ ...service.login(service.tenants - 1, node), clientId: 'device', clean: false })
  await device.open()
  await device.close(disconnectPacket)
  if (!device.sessionPresent) throw new Error(`The newest tenant has no session on ${node.name}`)
}
