/** Nodes of one cluster, as users start them, on this machine. */
import { NODE_FLAGS } from '../../deploy/node-flags.ts'
import { type Child, freePort, startPinned } from '../brokers/child.ts'
import { flockmqProgram } from '../brokers/flockmq.ts'
import { removeFolder, temporaryFolder } from '../brokers/index.ts'
import type { Target } from '../spec.ts'
import { Ranges, SERVICES } from './ranges.ts'
import { until } from './until.ts'

export interface FlockOptions {
  nodes: number
  /** `--set` of all nodes. */
  set: readonly string[]
  /** Of node. */
  nodeOptions: readonly string[]
}

export interface FlockNode {
  name: string
  child: Child
  target: Target
}

export class Flock {
  readonly nodes: FlockNode[] = []
  /** From the start of the first process until all are ready, ms. */
  readyMs = 0
  /** Until every range has all its voters, ms. */
  replicatedMs = 0

  /** All are started at once; the first one is the seed. */
  static async start(options: FlockOptions): Promise<Flock> {
    const flock = new Flock()
    try {
      await flock.#start(options)
      return flock
    } catch (error) {
      const said = flock.nodes.map(({ name, child }) => `${name}: ${child.output()}`).join('\n')
      await flock.stop()
      throw new Error(`The nodes do not get ready. They said:\n${said}`, { cause: error })
    }
  }

  /** As the generator sees it. */
  get target(): Target {
    const [first, ...others] = this.nodes.map(({ target }) => target)
    return { ...first!, others }
  }

  get running(): FlockNode[] {
    return this.nodes.filter(({ child }) => child.process.exitCode === null && child.process.signalCode === null)
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map(({ child }) => child.stop()))
    for (const { target } of this.nodes) removeFolder(target.folder!)
  }

  async kill(node: FlockNode): Promise<void> {
    node.child.process.kill('SIGKILL')
  }

  /** Every service has this many ranges, led by different nodes; sessions named `${run}s0`, ... share those of inbox. */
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

  /** The sum over running nodes of a figure, and of those of its labels that hold `labels`. */
  async metric(name: string, labels = '', nodes = this.running): Promise<number> {
    const pages = await Promise.all(nodes.map((node) => this.#text(node, '/metrics')))
    let sum = 0
    for (const page of pages) {
      for (const line of page.split('\n')) {
        const isIt = line.startsWith(`${name}{`) || line.startsWith(`${name} `)
        if (isIt && line.includes(labels)) sum += Number(line.split(' ').at(-1))
      }
    }
    return sum
  }

  async #start({ nodes, set, nodeOptions }: FlockOptions): Promise<void> {
    const began = performance.now()
    const seed = await freePort()
    for (let i = 0; i < nodes; i++)
      this.nodes.push(await launch(i, i === 0 ? null : seed, { port: seed, set, nodeOptions }))
    await until('all nodes are ready', async () => {
      const ready = await Promise.all(
        this.nodes.map(({ target }) => fetch(`http://${target.host}:${target.apiPort}/readyz`).catch(() => null)),
      )
      return ready.every((answer) => answer?.ok === true)
    })
    this.readyMs = performance.now() - began
    await until('every range has its voters', async () => {
      const ranges = await this.ranges.list()
      const all = ranges.every(({ voters, leader }) => voters === Math.min(3, nodes) && leader !== null)
      return all && ranges.length > SERVICES.length
    })
    this.replicatedMs = performance.now() - began
  }

  async #text({ target }: FlockNode, path: string): Promise<string> {
    return await (await fetch(`http://${target.host}:${target.apiPort}${path}`)).text()
  }
}

async function launch(
  index: number,
  seed: number | null,
  { port: own, set, nodeOptions }: { port: number; set: readonly string[]; nodeOptions: readonly string[] },
): Promise<FlockNode> {
  const name = `n${index + 1}`
  const [port, apiPort] = [await freePort(), await freePort()]
  const folder = temporaryFolder(name)
  const settings = [
    ...[`node.name=${name}`, `cluster.port=${seed === null ? own : 0}`, 'rpc.port=0', `api.port=${apiPort}`],
    ...[`mqtt.listeners.tcp.port=${port}`, 'mqtt.listeners.ws.enabled=false', 'log.level=warn'],
    ...set,
  ]
  const args = [
    ...[...NODE_FLAGS, ...nodeOptions, flockmqProgram(), 'start', '--data', folder],
    ...settings.flatMap((setting) => ['--set', setting]),
    ...(seed === null ? [] : ['--seed', `127.0.0.1:${seed}`]),
  ]
  // All nodes have both cores.
  const child = startPinned(null, process.execPath, args)
  return { name, child, target: { host: '127.0.0.1', port, pid: child.pid, apiPort, folder } }
}
