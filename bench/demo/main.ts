/** `npm run demo`: takes a local cluster under load through growth, a partition and a crash, and counts the messages. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import { dirname, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Command } from 'commander'
import { errorMessage } from '../../src/base/errors.ts'
import { checkWritable } from '../../src/cli/bench/flags.ts'
import { integerFrom } from '../../src/command/common-options.ts'
import { BackEnd } from '../../src/loadgen/fleet/back-end.ts'
import { Fleet } from '../../src/loadgen/fleet/fleet.ts'
import { type FleetResult, fleetHtml } from '../../src/loadgen/fleet/result.ts'
import { measurementOf, startBackEnd } from '../../src/loadgen/fleet/run.ts'
import { temporaryDirectory } from '../harness/brokers/index.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { fleetSpec } from '../harness/clients/devices.ts'
import { Partition } from './partition.ts'
import { apiOf, observerOf, Story } from './story.ts'
import { verdictOf } from './verdict.ts'

const NAMES = { topicPrefix: 'demo/', clientIdPrefix: 'demo-' }
const LOAD = { intervalSeconds: 1, timeoutSeconds: 10, retryPauseSeconds: 2 }
const READY_MS_MAX = 240_000

interface Flags {
  devices: number
  pause: number
  report: string
}

function log(text: string): void {
  console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${text}`)
}

function announce(step: string): void {
  console.log()
  log(step)
}

function report(effect: string): void {
  log(`  ${effect}`)
}

/** Returns the exit code. */
async function measure(cluster: LocalCluster, partition: Partition, flags: Flags): Promise<number> {
  const spec = fleetSpec(cluster.nodes, { devices: flags.devices, ...NAMES, ...LOAD })
  const backEnd = new BackEnd(spec)
  await startBackEnd(backEnd, spec)
  const startedAt = new Date().toISOString()
  const fleet = new Fleet(spec)
  await fleet.start()
  const story = new Story({ cluster, partition, fleet, backEnd, pauseSeconds: flags.pause, announce, report })
  await Promise.race([story.play(), fleet.failure])

  announce('Stopping the devices, and counting.')
  const { seconds } = fleet
  await fleet.stop(true)
  const result: FleetResult = {
    scenario: 'fleet',
    urls: spec.brokers.map(({ url }) => url),
    startedAt,
    settings: {
      connections: spec.devices,
      interval: spec.intervalSeconds,
      timeout: spec.timeoutSeconds,
      retryPause: spec.retryPauseSeconds,
      backEnd: true,
    },
    ...NAMES,
    ...(await measurementOf(fleet, backEnd, seconds)),
    cleanedUp: true,
  }
  await backEnd.stop(true)
  const { text, exitCode } = verdictOf(result.acknowledged, result.backEnd!)
  console.log(`\n${text}`)
  writeFileSync(flags.report, fleetHtml(result, story.marks))
  console.log(`Timeline: ${pathToFileURL(resolve(flags.report))}`)
  return exitCode
}

async function run(flags: Flags): Promise<number> {
  mkdirSync(dirname(flags.report), { recursive: true })
  checkWritable(flags.report)
  const partition = new Partition(temporaryDirectory('demo'))
  announce('Starting n1, and n2 and n3 with n1 as their only seed. Ctrl-C stops the demo and deletes its data.')
  const { nodeOptions } = partition
  const cluster = await LocalCluster.start({ nodes: 3, set: [], nodeOptions, msMax: READY_MS_MAX })
  report('Three nodes are ready, and each has a replica of all data.')
  report(`Watch the console: ${apiOf(observerOf(cluster))}/console/`)
  try {
    return await measure(cluster, partition, flags)
  } catch (error) {
    for (const { name, child } of cluster.nodes) console.error(`--- Log of ${name} ---\n${child.output()}`)
    throw error
  } finally {
    await Promise.all(cluster.running.map((node) => cluster.kill(node)))
  }
}

const flags = new Command('npm run demo --')
  .description('Grow, partition and crash a local cluster under load. Exits with 1 if an acknowledged message is lost.')
  .option('--devices <n>', 'number of devices', integerFrom(1), 100)
  .option('--pause <seconds>', 'time between the steps', integerFrom(0), 12)
  .option('--report <file>', 'where to write the HTML timeline', 'build/dev/demo.html')
  .parse()
  .opts<Flags>()

// The nodes must not inherit settings that are meant for another cluster.
for (const name of Object.keys(process.env)) if (name.startsWith('FLOCKMQ_')) delete process.env[name]
// On exit, the harness kills the nodes and deletes their directories, and the devices' process follows its parent.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
  process.on(signal, () => process.exit(128 + constants.signals[signal]))
}
process.exit(
  await run(flags).catch((error: unknown) => {
    console.error(`The demo failed: ${errorMessage(error)}`)
    return 1
  }),
)
