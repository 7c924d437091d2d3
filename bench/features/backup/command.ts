/** The `backup` benchmark: backs up three nodes under load, restores into other clusters, and compares the content. */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createReadStream, statSync } from 'node:fs'
import { join } from 'node:path'
import type { Command } from 'commander'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { backupFormat } from '../../../src/features/backup/all-stages.ts'
import { encodeRecords, readBackup } from '../../../src/features/backup/format/index.ts'
import { rssMib } from '../../../src/loadgen/proc.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { startPinned } from '../../harness/child.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { createSessions, LOAD_CLIENT, publishData, type Size, startLoad } from './fill.ts'

const FORMAT = backupFormat()

interface Options extends Size {
  into: string[]
  set: string[]
}

/** One step's duration, and the peak resident memory of the command and of the largest node. */
interface Step {
  name: string
  seconds: number
  commandMib: number | null
  nodeMibBefore: number
  nodeMib: number
}

const SAMPLE_MS = 50

export function backupCommand(program: Command): void {
  program
    .command('backup')
    .description('back up three nodes under load, restore into other clusters, and compare the content')
    .option('--sessions <n>', 'offline persistent sessions', Number, 100_000)
    .option('--queued <n>', 'queued messages, spread over the sessions', Number, 1_000_000)
    .option('--retained <n>', 'retained messages', Number, 1_000_000)
    .option('--payload <bytes>', 'payload size', Number, 64)
    .option('--into <nodes...>', 'sizes of the clusters to restore into', ['1', '5'])
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (value, all: string[]) => [...all, value], [])
    .action(async (options: Options) => {
      const directory = temporaryDirectory('backup')
      try {
        process.stdout.write(`${await measure(options, directory)}\n`)
      } finally {
        removeDirectory(directory)
      }
    })
}

async function measure(options: Options, directory: string): Promise<string> {
  const file = join(directory, 'source.backup')
  const steps: Step[] = []
  const loadMessages = await withCluster(3, options, async (cluster) => {
    const targets = cluster.nodes.map(({ target }) => target)
    steps.push(await timed('create sessions', cluster, () => createSessions(targets, options)))
    steps.push(await timed('publish messages', cluster, () => publishData(targets, options)))
    const stopLoad = await startLoad(targets, options)
    steps.push(await runCommand('back up 3 nodes under load', cluster, ['backup', file]))
    return await stopLoad()
  })
  const [, publishing, backup] = steps as [Step, Step, Step]
  const content = await contentOf(file)
  const expected = `${options.sessions} sessions, ${options.queued} queued, ${options.retained} retained`
  if (content.counts !== expected) throw new Error(`The backup has ${content.counts}, but should have ${expected}`)
  for (const [i, nodes] of options.into.map(Number).entries()) {
    // The command refuses to replace the backup of another cluster.
    const copy = join(directory, `restored-${i}.backup`)
    await withCluster(nodes, options, async (cluster) => {
      steps.push(await runCommand(`restore into ${nodes}`, cluster, ['restore', file]))
      steps.push(await runCommand(`back up the restored ${nodes}`, cluster, ['backup', copy]))
    })
    const restored = await contentOf(copy)
    if (restored.hash !== content.hash) throw new Error(`The content of ${nodes} nodes differs: ${restored.counts}`)
  }
  const rows = steps.map(({ name, seconds, commandMib, nodeMibBefore, nodeMib }) => [
    name,
    ...[seconds, commandMib, nodeMibBefore, nodeMib].map((value) => (value === null ? '' : formatNumber(value))),
  ])
  return [
    `${expected}, ${options.payload} B payloads: a backup of ${formatNumber(statSync(file).size / 2 ** 20)} MiB`,
    table(['step', 'seconds', 'command MiB', 'node MiB before', 'node MiB peak'], rows),
    `load during the backup: ${formatNumber(loadMessages / backup.seconds)} QoS 1 messages/s`,
    `the backup took ${formatNumber((100 * backup.seconds) / publishing.seconds)} % of the time of publishing`,
    'the restored content is identical',
  ].join('\n')
}

async function withCluster<Result>(
  nodes: number,
  { set }: Options,
  use: (cluster: LocalCluster) => Promise<Result>,
): Promise<Result> {
  const cluster = await LocalCluster.start({ nodes, set, nodeOptions: [] })
  try {
    return await use(cluster)
  } finally {
    await cluster.stop()
  }
}

async function runCommand(name: string, cluster: LocalCluster, args: readonly string[]): Promise<Step> {
  const { host, apiPort } = cluster.target
  const child = startPinned(null, process.execPath, [
    ...NODE_FLAGS,
    flockmqProgram(),
    ...args,
    '--api',
    `http://${host}:${apiPort}`,
  ])
  const run = async () => {
    const [code] = await once(child.process, 'close')
    if (code !== 0) throw new Error(`flockmq ${args[0]} failed:\n${child.output()}`)
  }
  return await timed(name, cluster, run, child.pid)
}

async function timed(name: string, cluster: LocalCluster, run: () => Promise<void>, pid?: number): Promise<Step> {
  const largestNodeMib = () => Math.max(...cluster.nodes.map(({ child }) => rssMib(child.pid) ?? 0))
  const step: Step = { name, seconds: 0, commandMib: null, nodeMibBefore: largestNodeMib(), nodeMib: 0 }
  const sampler = setInterval(() => {
    step.nodeMib = Math.max(step.nodeMib, largestNodeMib())
    if (pid !== undefined) step.commandMib = Math.max(step.commandMib ?? 0, rssMib(pid) ?? 0)
  }, SAMPLE_MS)
  const beganMs = performance.now()
  await run().finally(() => clearInterval(sampler))
  step.seconds = (performance.now() - beganMs) / 1000
  process.stderr.write(`${name}: ${formatNumber(step.seconds)} s\n`)
  return step
}

/** Hashes every field of every record, except those of the load's session. */
async function contentOf(file: string): Promise<{ counts: string; hash: string }> {
  const hash = createHash('sha256')
  const counts = new Map<string, number>()
  let isLoad = false
  for await (const part of readBackup(FORMAT, createReadStream(file))) {
    if (part.type !== 'records') continue
    const records = part.records.filter((record) => {
      if (record.type !== 'queued') isLoad = 'clientId' in record && record.clientId === LOAD_CLIENT
      return !isLoad
    })
    for (const { type } of records) counts.set(type, (counts.get(type) ?? 0) + 1)
    hash.update(encodeRecords(FORMAT, records))
  }
  const [sessions, queued, retained] = ['session', 'queued', 'retained'].map((type) => counts.get(type) ?? 0)
  return { counts: `${sessions} sessions, ${queued} queued, ${retained} retained`, hash: hash.digest('hex') }
}
