/** Starts clusters of real processes. It does not import vitest, because the chaos, damage and upgrade runs use it too. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { MemberList } from '../../src/cluster/member-list.ts'
import { runCli } from '../modules/cli/run-cli.ts'
import { freePorts } from './free-ports.ts'
import type { Network } from './network.ts'
import { type NodeOptions, NodeProcess } from './node-process.ts'
import { until } from './wait.ts'

/** The ranges of a new cluster. */
const RANGES = ['cluster-1', 'dist-1', 'inbox-1', 'retain-1']

/** The options of all nodes. The default engine is `memory`. */
export interface FleetOptions extends NodeOptions {
  /** Runs each node in the namespace with its index. */
  network?: Network
}

/** Returns further options for the node with an index. */
type OptionsOf = (index: number) => NodeOptions

/** What `flockmq init --tls` has generated. */
export interface Credentials {
  token: string
  /** The certificate of all nodes with its CA, as PEM. */
  certificate: string
}

/** The fleets whose data is deleted if this process exits before they end. */
const unfinished = new Set<Fleet>()
process.once('exit', () => {
  for (const fleet of unfinished) {
    void fleet.kill()
    fleet.remove()
  }
})

/** The nodes n1, n2 and so on, with their data directories in one temporary directory. */
export class Fleet {
  readonly nodes: NodeProcess[] = []
  readonly directory = mkdtempSync(join(tmpdir(), 'flockmq-fleet-'))
  readonly #options: FleetOptions

  constructor(options: FleetOptions = {}) {
    this.#options = options
    unfinished.add(this)
  }

  /** Adds a node without starting it. Its `args`, `set` and `prefix` follow the fleet's, and other options replace them. */
  add(args: readonly string[] = [], own: NodeOptions = {}): NodeProcess {
    const { network, ...common } = this.#options
    const index = this.nodes.length
    const name = `n${index + 1}`
    const node = new NodeProcess(join(this.directory, name), {
      name,
      engine: 'memory',
      ...(network && { host: network.address(index) }),
      ...common,
      ...own,
      args: [...(common.args ?? []), ...(own.args ?? []), ...args],
      set: [...(common.set ?? []), ...(own.set ?? [])],
      prefix: [...(network?.prefix(index) ?? []), ...(common.prefix ?? []), ...(own.prefix ?? [])],
    })
    this.nodes.push(node)
    return node
  }

  /** Starts a first node, and others that have it as their only seed. */
  async star(count: number, args: readonly string[] = []): Promise<NodeProcess[]> {
    const first = this.add(args)
    await first.start()
    const others = Array.from({ length: count - 1 }, () => this.add(['--seed', first.address, ...args]))
    await Promise.all(others.map((node) => node.start()))
    return this.nodes
  }

  /** Adds nodes with fixed ports that all have each other as seeds, and form a cluster once all have started. */
  async addPeers(count: number, optionsOf: OptionsOf = () => ({})): Promise<NodeProcess[]> {
    const peers = Array.from({ length: count }, (_, i) => this.add([], optionsOf(i)))
    for (const node of peers) await node.reservePorts()
    const seeds = [`cluster.seeds=${peers.map(({ address }) => address)}`, `cluster.expect=${count}`]
    for (const { options } of peers) options.set = [...seeds, ...options.set!]
    return peers
  }

  /**
   * Runs `flockmq init --tls --cluster`, and adds the nodes with the files that it writes. Only their names, data
   * directories, hosts and ports are replaced, so that nodes of several runs fit on this machine.
   */
  async addSecured(count: number, optionsOf: OptionsOf = () => ({})): Promise<Credentials> {
    const ports = await freePorts(count)
    const hosts = ports.map((_, i) => this.#options.network?.address(i) ?? '127.0.0.1')
    const cluster =
      count === 1 ? ['--tls-name', hosts[0]!] : ['--cluster', `${ports.map((port, i) => `${hosts[i]}:${port}`)}`]
    const directory = join(this.directory, 'init')
    const { code, stdout, stderr } = await runCli(['init', directory, '--tls', ...cluster, '--json'])
    if (code !== 0) throw new Error(`flockmq init exited with ${code}: ${stderr}`)
    const configs = (JSON.parse(stdout) as { files: string[] }).files.filter((file) => file.endsWith('.yml'))
    const read = (name: string) => readFileSync(join(directory, name), 'utf8').trim()
    const [token, certificate] = [read('api-token'), read('tls-cert.pem')]
    for (const [i, port] of ports.entries()) {
      await this.add(['-c', configs[i]!], { host: hosts[i]!, token, certificate, ...optionsOf(i) }).reservePorts(port)
    }
    return { token, certificate }
  }

  /** Starts all nodes that are not up, at the same time, and waits until they listen. */
  async startAll(): Promise<void> {
    await Promise.all(this.nodes.filter(({ up }) => !up).map((node) => node.start()))
  }

  /** Waits until all running nodes are in one cluster and see each other as alive. Returns each node's member list. */
  waitUntilFormed(): Promise<MemberList[]> {
    const up = this.#up
    // A node that restarted with an empty data directory is also listed as dead, under its old id.
    const seesAll = ({ members }: MemberList) =>
      up.every((node) => members.some(({ name, state }) => name === node.name && state === 'alive'))
    return until(`there is one cluster of ${up.length}`, async () => {
      const lists = await Promise.all(up.map((node) => node.members()))
      const ids = new Set(lists.map(({ cluster }) => cluster.id))
      return ids.size === 1 && !ids.has(null) && lists.every(seesAll) && lists
    })
  }

  /** Like `waitUntilFormed`, and also waits until the member lists are equal. */
  agreed(): Promise<MemberList[]> {
    return until('all nodes list the same members', async () => {
      const lists = await this.waitUntilFormed()
      return new Set(lists.map((list) => JSON.stringify(facts(list)))).size === 1 && lists
    })
  }

  /** Waits until every running node is ready. */
  async ready(): Promise<void> {
    for (const node of this.#up) await node.ready()
  }

  /** Waits until every running node reports that each range has `voters` voters. */
  async replicated(voters: number): Promise<void> {
    await until(`each range has ${voters} voters`, async () => {
      // A scrape is expensive, so a poll ends at the first node that is not there yet.
      for (const node of this.#up) {
        const metric = await node.scrape()
        if (RANGES.some((range) => metric('flockmq_range_voters', `"${range}"`) !== voters)) return false
      }
      return true
    })
  }

  /** Waits until every running node reports that all feature gates are open. */
  async gatesOpen(): Promise<void> {
    for (const node of this.#up) {
      await until(`the feature gates are open on ${node.name}`, async () => {
        const { gates = [] } = (await node.get('/api/v1/gates')) as { gates?: { open: boolean }[] }
        return gates.length > 0 && gates.every(({ open }) => open)
      })
    }
  }

  async kill(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()))
  }

  /** Kills the nodes, and keeps their data directories with a log next to each. */
  async endAndKeep(): Promise<void> {
    unfinished.delete(this)
    await this.kill()
    for (const { data, allOutput } of this.nodes) writeFileSync(`${data}.log`, allOutput)
  }

  /** Kills the nodes and deletes their data. */
  async end(): Promise<void> {
    await this.kill()
    this.remove()
  }

  remove(): void {
    unfinished.delete(this)
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 })
  }

  get #up(): NodeProcess[] {
    return this.nodes.filter(({ up }) => up)
  }
}

/** Returns the parts of a member list on which all nodes must agree. */
export function facts({ cluster, members }: MemberList): object {
  return { cluster, members: members.map(({ since: _since, self: _self, ...rest }) => rest) }
}

/** Runs a test with a fleet, and ends the fleet afterwards. */
export async function using(run: (fleet: Fleet) => Promise<void>, options?: FleetOptions): Promise<void> {
  const fleet = new Fleet(options)
  try {
    await run(fleet)
  } finally {
    await fleet.end()
  }
}
