/** `million`: everything that touches a whole fleet, with more devices than this machine has file descriptors for. */
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Command, Option } from 'commander'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { markingThreadFlags } from '../../../src/node/launch-settings.ts'
import { cores } from '../../../src/process/cgroup.ts'
import { integerFrom } from '../../harness/arguments.ts'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { untilRoutes } from '../fleet/check-sessions.ts'
import { fillDirectory } from '../fleet/fill.ts'
import { untilReplicated } from '../fleet/sessions.ts'
import { connectAll, PARTS, type PartName, type PartOptions } from './parts.ts'
import { type Row, Site, type SiteOptions } from './site.ts'
import { BROADCAST_TOPIC, controlPath, lastReportPath } from './spec.ts'

interface Options extends SiteOptions, PartOptions {
  parts: PartName[]
  data?: string
  set: string[]
  nodeOption: string[]
  json?: string
}

const NODE_PROGRAM = fileURLToPath(new URL('./node.ts', import.meta.url))
/** The heap limit that docs/operations/deployment.md asks for with 250,000 connections. */
const HEAP_FLAG = '--max-old-space-size=8192'
const PART_NAMES = Object.keys(PARTS) as PartName[]
const SCOPE =
  "The devices' connections are in memory, so this leaves out the kernel and TLS. The devices' own work counts as the node's."

export function millionCommand(program: Command): void {
  const repeated = (value: string, all: string[]) => [...all, value]
  program
    .command('million')
    .description('measure what a whole fleet does to a node, with in-memory connections: without the kernel and TLS')
    .option('--sessions <n>', 'stored sessions of offline devices', integerFrom(0), 1_000_000)
    .option('--devices <n>', 'connected devices besides those, divided among the nodes', integerFrom(0), 250_000)
    .option('--nodes <n>', 'node processes', integerFrom(1), 1)
    .addOption(new Option('--parts <names...>', 'what to measure').choices(PART_NAMES).default(PART_NAMES))
    .option('--clean', 'the connected devices have clean sessions')
    .option('--data <directory>', 'keep the stored sessions here, and reuse them in later runs')
    .option('--messages <n>', 'broadcasts in a row', integerFrom(1), 1)
    .addOption(new Option('--qos <n>', 'QoS of the broadcast').choices(['0', '1']).argParser(Number).default(1))
    .option('--keep-alive <seconds>', "the devices' keep-alive interval", integerFrom(1), 60)
    .option('--seconds <n>', 'duration of keep-alives', integerFrom(1), 10)
    .option('--arriving <n>', 'devices that connect to a node at a time', integerFrom(1), 5_000)
    .option('--drain-rate <n>', 'clients that the drain disconnects per second', integerFrom(1), 5_000)
    .option('--limit <seconds>', 'the longest wait for anything', integerFrom(1), 1_800)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', repeated, [])
    .option('--node-option <flag>', 'Node.js flag of the nodes, such as --cpu-prof (repeatable)', repeated, [])
    .option('--json <file>', 'also write the results to this file')
    .action(async (given: Omit<Options, 'log'>) => {
      const options = { ...given, log: (line: string) => void process.stderr.write(`${line}\n`) }
      const { rows, notes, failure } = await run(options)
      process.stdout.write(`${report(options, rows, notes)}\n`)
      if (given.json !== undefined) writeFileSync(given.json, JSON.stringify({ rows, notes }, null, 2))
      if (failure !== null) throw failure
    })
}

async function run(options: Options): Promise<{ rows: Row[]; notes: string[]; failure: unknown }> {
  const { sessions, nodes, limit, log } = options
  const cluster = await startFilled(options)
  const site = new Site(cluster, options)
  setOnLost((error) => site.notes.push(error.message))
  let failure: unknown = null
  try {
    log(`one node is ready after ${formatNumber(cluster.readyMs / 1000)} s`)
    await cluster.grow(nodes)
    if (nodes >= 3) await untilReplicated(cluster, limit)
    await untilRoutes(cluster, 2 * sessions, limit)
    let previous: PartName | null = null
    for (const part of PART_NAMES.filter((name) => options.parts.includes(name))) {
      if (part !== 'expiry' || previous === null)
        await connectAll(site, previous === null ? 'arrival' : `return after ${previous}`)
      await PARTS[part](site, options)
      previous = part
    }
  } catch (error) {
    failure = error
  }
  for (const { name, child } of cluster.nodes) log(`last output of ${name}:\n${child.output()}`)
  // A profile is written only by a node that exits by itself.
  if (options.nodeOption.length > 0) await Promise.all(cluster.nodes.map(({ child }) => child.stop(limit * 1000)))
  await Promise.all(cluster.running.map((node) => cluster.kill(node)))
  await cluster.stop()
  for (const { target } of cluster.nodes)
    for (const pathOf of [controlPath, lastReportPath]) rmSync(pathOf(target.directory!), { force: true })
  return { rows: site.rows, notes: site.notes, failure }
}

/** Starts one node on a copy of the stored sessions. */
async function startFilled({ sessions, data, set, nodeOption, limit, log }: Options): Promise<LocalCluster> {
  const parent = data ?? temporaryDirectory('filled')
  const firstData = join(parent, `million-${sessions}`)
  const common = { set, nodeOptions: [], msMax: limit * 1000 }
  try {
    mkdirSync(parent, { recursive: true })
    const filling = { sessions, hasUsers: false, commonFilters: [BROADCAST_TOPIC] }
    if (!existsSync(firstData)) await fillDirectory(firstData, filling, common, log)
    const nodeOptions = [...markingThreadFlags(cores()), HEAP_FLAG, ...nodeOption]
    return await LocalCluster.start({ ...common, nodeOptions, program: NODE_PROGRAM, nodes: 1, firstData })
  } finally {
    if (data === undefined) removeDirectory(parent)
  }
}

function report({ sessions, devices, nodes, clean }: Options, rows: readonly Row[], notes: readonly string[]): string {
  const head = ['', 'devices', 'seconds', 'CPU µs each', 'stall ms', 'on CPU ms', 'GC pause ms', 'bystander ms']
  head.push('extra MiB', 'extra heap MiB', 'refusals', 'disconnects', 'leader changes')
  const cells = rows.map((row) => {
    const times = [row.seconds, row.devices > 0 ? row.cpuMicros / row.devices : null, row.stallMs, row.busyMs]
    const measured = [...times, row.collectionMs, row.bystanderMs, row.extraResidentMib, row.extraHeapMib]
    return [
      row.problem === null ? row.name : `${row.name} (failed)`,
      String(row.devices),
      ...measured.map((value) => (value === null ? '-' : formatNumber(value))),
      ...[row.refusals, row.disconnects, row.leaderChanges].map(String),
    ]
  })
  const pauseMs = formatNumber(Math.max(0, ...rows.map(({ collectionMs }) => collectionMs)))
  return [
    `${nodes} node(s), ${sessions} stored sessions, ${devices} connected devices with ${clean ? 'clean' : 'persistent'} sessions`,
    SCOPE,
    table(head, cells),
    ...notes,
    `The longest pause for garbage collection was ${pauseMs} ms. A match lease lasts 1,500 ms, and a node suspends connections after 2,400 ms without renewing its node lease.`,
  ].join('\n')
}
