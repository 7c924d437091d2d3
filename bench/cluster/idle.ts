/** The `idle-nodes` benchmark: the CPU time and RPC frames of a cluster that has no clients. */
import { setTimeout as delay } from 'node:timers/promises'
import { type Command, Option } from 'commander'
import { STREAMS_PER_TENANT_MAX } from '../../src/stream/definition.ts'
import { type Api, request } from '../harness/api.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { formatNumber, table } from '../harness/report.ts'
import { until } from '../harness/until.ts'

interface Given {
  nodes: string[]
  contents: Contents[]
  ranges: number
  streams: number
  warmup: number
  seconds: number
  baseline?: string
  nodeOption: string[]
}

/** What the cluster is given before it is left idle. */
const CONTENTS = {
  plain: async () => {},
  ranges: (cluster: LocalCluster, { ranges }: Given) => splitInbox(cluster, ranges),
  streams: (cluster: LocalCluster, { streams }: Given) => createStreams(cluster, streams),
}
type Contents = keyof typeof CONTENTS

const PARTITIONS = 64
/** The number of streams that are created at a time. */
const CREATES_MAX = 16
/** The balancers are at rest if they have changed no range for this long. */
const REST_MS = 3_000
const SETUP_MS_MAX = 300_000

export function idleNodesCommand(program: Command): void {
  const contents = Object.keys(CONTENTS)
  program
    .command('idle-nodes')
    .description('CPU and RPC frames of a cluster without clients: plain, with many ranges, and with empty streams')
    .option('--nodes <n...>', 'cluster sizes', ['3', '6'])
    .addOption(new Option('--contents <name...>', 'what the cluster holds').choices(contents).default(contents))
    .option('--ranges <n>', 'ranges in all, in "ranges"', Number, 200)
    .option('--streams <n>', `streams of ${PARTITIONS} partitions, in "streams"`, Number, 1_000)
    .option('--warmup <n>', "seconds between the balancers' last action and the measurement", Number, 20)
    .option('--seconds <n>', 'duration of each measurement', Number, 20)
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout')
    .option('--node-option <option...>', 'options for Node.js, as in --node-option=--cpu-prof', [])
    .action(async (given: Given) => void process.stdout.write(`${await measureAll(given)}\n`))
}

async function measureAll(given: Given): Promise<string> {
  const rows: string[][] = []
  for (const nodes of given.nodes) {
    for (const contents of given.contents) {
      for (const checkout of given.baseline === undefined ? [undefined] : [undefined, given.baseline]) {
        const build = checkout === undefined ? 'current' : 'baseline'
        rows.push([nodes, contents, build, ...(await measure(Number(nodes), contents, checkout, given))])
        process.stderr.write(`${rows.at(-1)!.join(' ')}\n`)
      }
    }
  }
  return table(['nodes', 'contents', 'build', 'ranges', 'CPU % per node', 'frames/s per node'], rows)
}

async function measure(nodes: number, contents: Contents, checkout: string | undefined, given: Given) {
  const options = { set: [], nodeOptions: given.nodeOption, checkout, msMax: SETUP_MS_MAX }
  const cluster = await LocalCluster.start({ nodes: Math.min(nodes, 3), ...options })
  try {
    await cluster.grow(nodes)
    await hurryBalancers(cluster)
    await CONTENTS[contents](cluster, given)
    await untilBalanced(cluster)
    await delay(given.warmup * 1_000)
    // A scrape costs more than a second of idling, so the CPU time is read between the two scrapes.
    const frames = () => cluster.metric('flockmq_rpc_frames_sent_total')
    const framesBefore = await frames()
    const beganMs = performance.now()
    const cpuBefore = cluster.cpuMicros()
    await delay(given.seconds * 1_000)
    const cpuPercent = (cluster.cpuMicros() - cpuBefore) / given.seconds / 10_000
    const framesPerSecond = ((await frames()) - framesBefore) / ((performance.now() - beganMs) / 1_000)
    const { length: ranges } = await cluster.ranges.list()
    return [String(ranges), formatNumber(cpuPercent / nodes), formatNumber(framesPerSecond / nodes)]
  } finally {
    await cluster.stop()
  }
}

/** Shortens the pause between two changes of a range, which would otherwise spread the setup over minutes. */
async function hurryBalancers(cluster: LocalCluster): Promise<void> {
  await until('the rule coolDownMs is set', async () => {
    const response = await fetch(`${apiOf(cluster).url}/api/v1/balancers/rules/coolDownMs`, {
      method: 'PUT',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ value: 500 }),
    })
    await response.text()
    return response.ok
  })
}

async function untilBalanced(cluster: LocalCluster): Promise<void> {
  const layout = async () => {
    const response = await request(apiOf(cluster), '/api/v1/ranges')
    const { ranges } = (await response.json()) as { ranges: { leader: { node: string } | null; epoch: unknown }[] }
    return JSON.stringify(ranges.map(({ leader, epoch }) => [leader?.node, epoch]))
  }
  const isAtRest = async () => {
    const before = await layout()
    await delay(REST_MS)
    return before === (await layout())
  }
  await until('the balancers are at rest', isAtRest, SETUP_MS_MAX)
}

/** Splits `inbox`, whose ranges cost the most because every node leases them, until the cluster has `total` ranges. */
async function splitInbox(cluster: LocalCluster, total: number): Promise<void> {
  const length = total - (await cluster.ranges.list()).length
  const cuts = Array.from({ length }, (_, i) => Buffer.from(`default\0c${1_000_000 + i}\0`).toString('hex'))
  const splitEachRangeOnce = async () => {
    const ranges = (await cluster.ranges.list()).filter(({ service }) => service === 'inbox')
    for (const { id, start, end } of ranges) {
      const inside = cuts.filter((at) => (start ?? '') < at && (!end || at < end))
      if (inside.length === 0) continue
      // A range refuses a split while it elects a leader or moves. The next round repeats it.
      await (await request(apiOf(cluster), `/api/v1/ranges/${id}/split`, { at: inside[inside.length >> 1] })).text()
    }
    return ranges.length > cuts.length
  }
  await until(`the cluster has ${total} ranges`, splitEachRangeOnce, SETUP_MS_MAX)
}

async function createStreams(cluster: LocalCluster, total: number): Promise<void> {
  let next = 0
  const create = async () => {
    while (next < total) {
      const tenant = `idle${Math.floor(next / STREAMS_PER_TENANT_MAX)}`
      const name = `idle${next++}`
      await until(`the cluster accepts the stream ${name}`, async () => {
        const definition = { name, filters: [`${name}/#`], partitions: PARTITIONS }
        const response = await request(apiOf(cluster), `/api/v1/tenants/${tenant}/streams`, definition)
        const text = await response.text()
        // A request that ended with 503 may have stored the stream, so that its repetition ends with 409.
        if (response.ok || [409, 503].includes(response.status)) return response.status !== 503
        throw new Error(`Cannot create the stream ${name}: ${response.status} ${text}`)
      })
    }
  }
  await Promise.all(Array.from({ length: CREATES_MAX }, create))
}

function apiOf({ target }: LocalCluster): Api {
  return { url: `http://${target.host}:${target.apiPort}` }
}
