/** The cluster benchmarks: single-broker scenarios with clients on several nodes, and scenarios that need a cluster. */
import { randomBytes } from 'node:crypto'
import { encodePublish } from '../../src/loadgen/codec.ts'
import { Link, setOnLost } from '../../src/loadgen/link.ts'
import { rssMib } from '../../src/loadgen/proc.ts'
import type { Result, Spec } from '../../src/loadgen/spec.ts'
import { LocalCluster, type LocalClusterOptions } from '../harness/brokers/local-cluster.ts'
import type { Line } from '../harness/report.ts'
import { generate } from '../harness/scenarios/run.ts'
import { until } from '../harness/until.ts'

export type OnLine = (line: Line) => void

export interface LoadOptions extends LocalClusterOptions {
  spec: Spec
  /** Split each service into three ranges with different leaders. */
  spread: boolean
  /** Kill the last node this long after the load starts. Null kills none. */
  killAfterSeconds: number | null
}

/** Runs one scenario, and also reports the elections, suspicions and forwarded messages during it. */
export async function load(options: LoadOptions, onLine: OnLine, log: (line: string) => void): Promise<Result> {
  const { spec, spread, killAfterSeconds } = options
  const flock = await LocalCluster.start(options)
  try {
    const run = randomBytes(3).toString('hex')
    if (spread) await flock.spread(run)
    log(`ready: ${(await flock.ranges.list()).map(({ id, leader }) => `${id} ${leader}`).join(', ')}`)
    const staying = killAfterSeconds === null ? flock.nodes : flock.nodes.slice(0, -1)
    const before = await readCounters(flock, staying)
    const rssBefore = memory(flock)
    let killed: Promise<number> | undefined
    const measured = await generate(
      flock,
      spec,
      (line) => {
        onLine(line)
        if (killAfterSeconds === null || killed !== undefined || line.at < killAfterSeconds) return
        log('kill -9 of the last node')
        killed = flock.kill(flock.nodes.at(-1)!).then(() => slowestConnectMs(staying))
      },
      { run, shared: true },
    )
    const after = await readCounters(flock, staying)
    const rss = memory(flock)
    const extra = { ...measured.extra }
    if (killed !== undefined) extra.slowestConnectMs = await killed
    for (const [name, value] of Object.entries(after)) extra[name] = value - before[name as keyof typeof before]
    return { broker: 'flockmq', spec, ...measured, extra, rssMib: { before: rssBefore, after: rss, peak: rss } }
  } finally {
    await flock.stop()
  }
}

/**
 * Connects enough new clients that every node owns some of their client ids, and returns the slowest time. Returns
 * Infinity if one is refused.
 */
async function slowestConnectMs(nodes: LocalCluster['nodes']): Promise<number> {
  const beganMs = performance.now()
  const links = Array.from({ length: 30 }, (_, i) => {
    const { host, port } = nodes[i % nodes.length]!.target
    return new Link({ host, port, version: 4, clientId: `newcomer${i}` })
  })
  const opened = await Promise.allSettled(links.map((link) => link.open()))
  const tookMs = performance.now() - beganMs
  await Promise.all(links.map((link) => link.close()))
  return opened.every(({ status }) => status === 'fulfilled') ? tookMs : Number.POSITIVE_INFINITY
}

/** Measures the time from process start until the cluster is ready, and until it is fully replicated. */
export async function start(options: LocalClusterOptions): Promise<{ readyMs: number; replicatedMs: number }> {
  const flock = await LocalCluster.start(options)
  const { readyMs, replicatedMs } = flock
  await flock.stop()
  return { readyMs, replicatedMs }
}

class Counter extends Link {
  count = 0

  override onPublish(): void {
    this.count++
  }

  publish(topic: string): void {
    const packet = encodePublish({ version: 4, qos: 0, retain: false, topic, payload: Buffer.alloc(64) })
    this.append(packet, 0, packet.length)
    this.flush()
  }
}

const CONNECT_CONCURRENCY = 128
/** Number of source addresses. Loopback has only 28,000 ports for each pair of addresses. */
const SOURCES = 32

/**
 * Subscribes many clients to one filter across all nodes, and measures the routes, the memory and the fan-out of one
 * message.
 */
export async function subscriptions(
  options: LocalClusterOptions & { count: number },
  log: (line: string) => void,
): Promise<Record<string, number>> {
  const flock = await LocalCluster.start(options)
  // Report a lost connection together with the nodes' output.
  setOnLost((error) => {
    log(`${error.message}\n${flock.nodes.map(({ name, child }) => `${name}: ${child.output()}`).join('\n')}`)
    process.exit(1)
  })
  try {
    const routesBefore = await flock.metric('flockmq_dist_routes')
    const rssBefore = memory(flock)
    const links = Array.from({ length: options.count }, (_, i) => {
      const { host, port } = flock.nodes[i % flock.nodes.length]!.target
      const localAddress = `127.0.1.${1 + (i % SOURCES)}`
      return new Counter({ host, port, version: 4, clientId: `many${i}`, localAddress })
    })
    const beganMs = performance.now()
    let next = 0
    const worker = async () => {
      while (next < links.length) {
        const link = links[next++]!
        await link.open()
        await link.subscribe(['bench/one'], 0)
        if (next % 10_000 === 0) log(`${next} subscribed`)
      }
    }
    await Promise.all(Array.from({ length: CONNECT_CONCURRENCY }, worker))
    const seconds = (performance.now() - beganMs) / 1_000
    const routes = (await flock.metric('flockmq_dist_routes')) - routesBefore
    const rss = memory(flock) - rssBefore
    const publishedMs = performance.now()
    links[0]!.publish('bench/one')
    await until('every subscriber has the message', async () => links.every(({ count }) => count === 1))
    const fanOutMs = performance.now() - publishedMs
    await Promise.all(links.map((link) => link.close()))
    return {
      routesByNode: routes / flock.nodes.length,
      subscribedPerSecond: options.count / seconds,
      kibBySubscriber: (rss * 1_024) / options.count,
      fanOutMs,
    }
  } finally {
    // Ignore the connections that the stop closes, so that they do not hide the original error.
    setOnLost(() => {})
    await flock.stop()
  }
}

/** Reads the counters that should barely grow during a healthy run. */
async function readCounters(flock: LocalCluster, nodes: LocalCluster['nodes']) {
  return {
    terms: await flock.metric('flockmq_range_term', '', nodes),
    suspicions: await flock.metric('flockmq_cluster_state_changes_total', 'state="suspect"', nodes),
    crossings: await flock.metric('flockmq_deliver_sent_total', '', nodes),
  }
}

function memory(flock: LocalCluster): number {
  return flock.running.reduce((sum, { target }) => sum + (rssMib(target.pid) ?? 0), 0)
}
