/** Runs a cluster of real FlockMQ processes on this machine. */
import { NODE_FLAGS } from '../../deploy/node-flags.ts'
import type { Target } from '../../src/loadgen/spec.ts'
import { type Child, freePort, startPinned } from '../brokers/child.ts'
import { flockmqProgram } from '../brokers/flockmq.ts'
import { removeDirectory, temporaryDirectory } from '../brokers/index.ts'
import { Ranges, SERVICES } from './ranges.ts'
import { until } from './until.ts'

export interface LocalClusterOptions {
  nodes: number
  /** `--set` arguments for all nodes. */
  set: readonly string[]
  /** Extra command-line options for Node.js. */
  nodeOptions: readonly string[]
  /** The directory of another built FlockMQ checkout to run instead of this one. */
  checkout?: string | undefined
}

export interface LocalClusterNode {
  name: string
  child: Child
  target: Target
}

export class LocalCluster {
  readonly nodes: LocalClusterNode[] = []
  /** Time from starting the first process until all nodes were ready. */
  readyMs = 0
  /** Time from starting the first process until every range had all its voters. */
  replicatedMs = 0
  readonly #options: LocalClusterOptions
  /** The gossip port of the first node. */
  #seed = 0

  private constructor(options: LocalClusterOptions) {
    this.#options = options
  }

  /** Starts all nodes concurrently, with the first as the seed. */
  static async start(options: LocalClusterOptions): Promise<LocalCluster> {
    const flock = new LocalCluster(options)
    try {
      await flock.#start()
      return flock
    } catch (error) {
      const output = flock.nodes.map(({ name, child }) => `${name}: ${child.output()}`).join('\n')
      await flock.stop()
      throw new Error(`The nodes did not become ready. Their output:\n${output}`, { cause: error })
    }
  }

  /** The cluster's addresses, in the form that the load generator takes. */
  get target(): Target {
    const [first, ...others] = this.nodes.map(({ target }) => target)
    return { ...first!, others }
  }

  get running(): LocalClusterNode[] {
    return this.nodes.filter(({ child }) => child.process.exitCode === null && child.process.signalCode === null)
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map(({ child }) => child.stop()))
    for (const { target } of this.nodes) removeDirectory(target.directory!)
  }

  async kill(node: LocalClusterNode): Promise<void> {
    node.child.process.kill('SIGKILL')
  }

  /**
   * Splits each service into three ranges with different leaders, at keys that divide this run's client ids and topics.
   */
  async spread(run: string): Promise<void> {
    const cuts = { clientIds: [`${run}s16`, `${run}s24`], topics: [`bench/${run}/000085`, `bench/${run}/000170`] }
    await this.ranges.spread(
      cuts,
      this.nodes.map(({ name }) => name),
    )
  }

  get ranges(): Ranges {
    const { host, apiPort } = this.running[0]!.target
    return new Ranges(`http://${host}:${apiPort}`)
  }

  /** Returns a metric summed over the nodes, counting only the series whose labels contain `labels`. */
  async metric(name: string, labels = '', nodes = this.running): Promise<number> {
    const pages = await this.metricPages(nodes)
    let sum = 0
    for (const page of pages) {
      for (const line of page.split('\n')) {
        const matchesName = line.startsWith(`${name}{`) || line.startsWith(`${name} `)
        if (matchesName && line.includes(labels)) sum += Number(line.split(' ').at(-1))
      }
    }
    return sum
  }

  /** Returns each node's Prometheus page. */
  async metricPages(nodes = this.running): Promise<string[]> {
    return await Promise.all(nodes.map((node) => this.#text(node, '/metrics')))
  }

  /** Starts nodes until the cluster has `nodes` of them, and waits until all are ready. */
  async grow(nodes: number): Promise<void> {
    const seed = this.#seed
    for (let i = this.nodes.length; i < nodes; i++)
      this.nodes.push(await launch(i, i === 0 ? null : seed, { ...this.#options, port: seed }))
    await until('all nodes are ready', async () => {
      const ready = await Promise.all(
        this.nodes.map(({ target }) => fetch(`http://${target.host}:${target.apiPort}/readyz`).catch(() => null)),
      )
      return ready.every((answer) => answer?.ok === true)
    })
  }

  async #start(): Promise<void> {
    const { nodes } = this.#options
    const began = performance.now()
    this.#seed = await freePort()
    await this.grow(nodes)
    this.readyMs = performance.now() - began
    await until('every range has its voters', async () => {
      const ranges = await this.ranges.list()
      const all = ranges.every(({ voters, leader }) => voters === Math.min(3, nodes) && leader !== null)
      return all && ranges.length > SERVICES.length
    })
    this.replicatedMs = performance.now() - began
  }

  async #text({ target }: LocalClusterNode, path: string): Promise<string> {
    return await (await fetch(`http://${target.host}:${target.apiPort}${path}`)).text()
  }
}

async function launch(
  index: number,
  seed: number | null,
  { port: own, set, nodeOptions, checkout }: LocalClusterOptions & { port: number },
): Promise<LocalClusterNode> {
  const name = `n${index + 1}`
  const [port, apiPort] = [await freePort(), await freePort()]
  const directory = temporaryDirectory(name)
  const settings = [
    ...[`node.name=${name}`, `cluster.port=${seed === null ? own : 0}`, 'rpc.port=0', `api.port=${apiPort}`],
    ...[`mqtt.listeners.tcp.port=${port}`, 'mqtt.listeners.ws.enabled=false', 'log.level=warn'],
    ...set,
  ]
  const args = [
    ...[...NODE_FLAGS, ...nodeOptions, flockmqProgram(checkout), 'start', '--data', directory],
    ...settings.flatMap((setting) => ['--set', setting]),
    ...(seed === null ? [] : ['--seed', `127.0.0.1:${seed}`]),
  ]
  // Do not pin the nodes, so that all of them can use both cores.
  const child = startPinned(null, process.execPath, args)
  return { name, child, target: { host: '127.0.0.1', port, pid: child.pid, apiPort, directory } }
}
