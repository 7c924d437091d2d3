/** Runs a cluster of real FlockMQ processes on this machine. */
import { once } from 'node:events'
import { cpSync } from 'node:fs'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import type { Api } from '../api.ts'
import { flockmqProgram } from '../brokers/flockmq.ts'
import { removeDirectory, temporaryDirectory } from '../brokers/index.ts'
import { type Child, startPinned } from '../child.ts'
import { until } from '../until.ts'
import { Ranges, SERVICES } from './ranges.ts'

export interface LocalClusterOptions {
  nodes: number
  /** `--set` arguments for all nodes. */
  set: readonly string[]
  /** Extra command-line options for Node.js. */
  nodeOptions: readonly string[]
  /** The directory of another built FlockMQ checkout to run instead of this one. */
  checkout?: string | undefined
  /** A program to run instead of the built one. It takes the same arguments. */
  program?: string
  /** A data directory, from a copy of which the first node starts. */
  firstData?: string
  /** The longest wait for nodes to become ready. */
  msMax?: number
  /** Where each node runs. By default all run on the loopback interface. */
  hosts?: readonly NodeHost[]
  /** The nodes' `api.token`, which they require beyond the loopback interface. */
  token?: string
  /** A configuration file with a listener named `tls`, which gets a free port on each node. */
  tlsConfig?: string | undefined
}

export interface NodeHost {
  address: string
  /** The command that wraps the node's process, for example to enter a network namespace. */
  prefix: readonly string[]
}

export interface LocalClusterNode {
  name: string
  child: Child
  target: Target
  /** The port of the listener of `tlsConfig`, or 0. */
  tlsPort: number
  /** The command line with which the node is restarted. */
  command: readonly string[]
}

const LOOPBACK: NodeHost = { address: '127.0.0.1', prefix: [] }

export class LocalCluster {
  readonly nodes: LocalClusterNode[] = []
  /** Time from starting the first process until all nodes were ready. */
  readyMs = 0
  /** Time from starting the first process until every range had all its voters. */
  replicatedMs = 0
  readonly #options: LocalClusterOptions
  /** The gossip port of the first node. */
  #seed = 0
  #replaced = 0
  readonly #firstDirectory = temporaryDirectory('n1')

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

  /** Sends SIGKILL, and resolves when the process has exited. */
  async kill({ child }: LocalClusterNode): Promise<void> {
    if (child.process.kill('SIGKILL')) await once(child.process, 'exit')
  }

  /**
   * Starts a node that has exited, with its former ports and data. Does not wait until it is ready.
   * @param set further settings, for this start only
   */
  relaunch(node: LocalClusterNode, set: readonly string[] = []): void {
    node.child = startPinned(null, node.command[0]!, [
      ...node.command.slice(1),
      ...set.flatMap((setting) => ['--set', setting]),
    ])
    node.target.pid = node.child.pid
  }

  /** Kills a node and deletes its data. A new node with another name takes its place in `nodes`, and becomes ready. */
  async replace(node: LocalClusterNode): Promise<void> {
    await this.kill(node)
    removeDirectory(node.target.directory!)
    const index = this.nodes.length + this.#replaced++
    const options = { ...this.#options, port: this.#seed, directory: temporaryDirectory(`n${index + 1}`) }
    this.nodes[this.nodes.indexOf(node)] = await launch(index, this.#seed, options)
    await this.untilReady()
  }

  async untilReady(nodes = this.nodes): Promise<void> {
    const isReady = async ({ name, child, target }: LocalClusterNode) => {
      const end = child.process.exitCode ?? child.process.signalCode
      if (end !== null) throw new Error(`Node ${name} exited (${end}). Its output:\n${child.output()}`)
      const response = await fetch(`http://${target.host}:${target.apiPort}/readyz`).catch(() => null)
      await response?.body?.cancel()
      return response?.ok === true
    }
    await until(
      'all nodes are ready',
      async () => (await Promise.all(nodes.map(isReady))).every(Boolean),
      this.#options.msMax,
    )
  }

  async untilReplicated(): Promise<void> {
    await until('every range has its voters', async () => {
      const ranges = await this.ranges.list()
      const all = ranges.every(({ voters, leader }) => voters >= Math.min(3, this.nodes.length) && leader !== null)
      return all && ranges.length > SERVICES.length
    })
  }

  /** The CPU time of the running nodes and their child processes. */
  cpuMicros(): number {
    return this.running.reduce((sum, { child }) => sum + (cpuMicros(child.pid) ?? 0), 0)
  }

  /** The resident memory of each running node, with its child processes. */
  rssMib(): number[] {
    return this.running.map(({ child }) => rssMib(child.pid) ?? 0)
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

  get api(): Api {
    const { host, apiPort } = this.running[0]!.target
    return { url: `http://${host}:${apiPort}`, token: this.#options.token }
  }

  get ranges(): Ranges {
    return new Ranges(this.api)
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
    for (let i = this.nodes.length; i < nodes; i++) {
      const directory = i === 0 ? this.#firstDirectory : temporaryDirectory(`n${i + 1}`)
      this.nodes.push(await launch(i, i === 0 ? null : seed, { ...this.#options, port: seed, directory }))
    }
    await this.untilReady()
  }

  async #start(): Promise<void> {
    const { nodes } = this.#options
    const { firstData } = this.#options
    if (firstData !== undefined) cpSync(firstData, this.#firstDirectory, { recursive: true })
    const began = performance.now()
    this.#seed = await freePort()
    await this.grow(nodes)
    this.readyMs = performance.now() - began
    await this.untilReplicated()
    this.replicatedMs = performance.now() - began
  }

  async #text({ target }: LocalClusterNode, path: string): Promise<string> {
    const { token } = this.#options
    const headers = token === undefined ? {} : { authorization: `Bearer ${token}` }
    return await (await fetch(`http://${target.host}:${target.apiPort}${path}`, { headers })).text()
  }
}

async function launch(
  index: number,
  seed: number | null,
  options: LocalClusterOptions & { port: number; directory: string },
): Promise<LocalClusterNode> {
  const { port: own, set, nodeOptions, checkout, directory, hosts, token, tlsConfig } = options
  const { address, prefix } = hosts?.[index] ?? LOOPBACK
  const name = `n${index + 1}`
  const [port, apiPort, rpcPort] = [await freePort(), await freePort(), await freePort()]
  const gossipPort = seed === null ? own : await freePort()
  const tlsPort = tlsConfig === undefined ? 0 : await freePort()
  const settings = [
    ...[`node.name=${name}`, `cluster.port=${gossipPort}`, `rpc.port=${rpcPort}`, `api.port=${apiPort}`],
    ...[`mqtt.listeners.tcp.port=${port}`, 'mqtt.listeners.ws.enabled=false', 'log.level=warn'],
    ...(hosts === undefined ? [] : [`cluster.host=${address}`, `api.host=${address}`]),
    ...(token === undefined ? [] : [`api.token=${token}`]),
    ...(tlsConfig === undefined ? [] : [`mqtt.listeners.tls.host=${address}`, `mqtt.listeners.tls.port=${tlsPort}`]),
    ...set,
  ]
  const command = [
    ...[...prefix, process.execPath],
    ...[...NODE_FLAGS, ...nodeOptions, options.program ?? flockmqProgram(checkout), 'start', '--data', directory],
    ...(tlsConfig === undefined ? [] : ['--config', tlsConfig]),
    ...settings.flatMap((setting) => ['--set', setting]),
    ...(seed === null ? [] : ['--seed', `${(hosts?.[0] ?? LOOPBACK).address}:${seed}`]),
  ]
  // Do not pin the nodes, so that all of them can use both cores.
  const child = startPinned(null, command[0]!, command.slice(1))
  return { name, child, command, tlsPort, target: { host: address, port, pid: child.pid, apiPort, directory } }
}
