import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Member, MemberList } from '../../../src/cluster/member-list.ts'
import { ANY_PORTS, type CliProcess, type Finished, runCli, spawnCli } from '../../cli/run-cli.ts'

const POLL_MS = 50
const POLL_MS_MAX = 250
/** Only ends a hang. */
const WAIT_MS_MAX = 120_000

/** Options of `vi.waitFor` and `expect.poll` for a state of the cluster. */
export const WAIT = { timeout: WAIT_MS_MAX, interval: POLL_MS_MAX }

/** The nodes that were started and not killed since. */
const started = new Set<NodeProcess>()

/** A set of real FlockMQ processes, each with its own data directory. */
export class Fleet {
  readonly nodes: NodeProcess[] = []
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-fleet-'))
  readonly #token: string | null

  /** @param token the nodes' api.token */
  constructor(token: string | null = null) {
    this.#token = token
  }

  /** @param prefix a command that wraps the process, such as `ip netns exec x` */
  add(args: readonly string[] = [], prefix: readonly string[] = []): NodeProcess {
    const name = `n${this.nodes.length + 1}`
    const node = new NodeProcess(name, { data: join(this.#directory, name), args, prefix, token: this.#token })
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

  /** Waits until all running nodes are in one cluster and see each other as alive. Returns each node's member list. */
  async waitUntilFormed(): Promise<MemberList[]> {
    const up = this.nodes.filter((node) => node.up)
    let lists: MemberList[] = []
    await eventually(async () => {
      lists = await Promise.all(up.map((node) => node.members()))
      const ids = new Set(lists.map(({ cluster }) => cluster.id))
      const seen = lists.every(({ members }) => up.every((node) => isAlive(members, node)))
      return ids.size === 1 && !ids.has(null) && seen
    }, `one cluster of ${up.length}`)
    return lists
  }

  /** Like `whole`, and also waits until the member lists are equal. */
  async agreed(): Promise<MemberList[]> {
    let lists: MemberList[] = []
    await eventually(async () => {
      lists = await this.waitUntilFormed()
      return new Set(lists.map((list) => JSON.stringify(facts(list)))).size === 1
    }, 'all see the same')
    return lists
  }

  /** Waits until every node reports that each range has `voters` voters. */
  async replicated(voters: number): Promise<void> {
    const up = this.nodes.filter((node) => node.up)
    await eventually(async () => {
      // A scrape is expensive, so a poll ends at the first node that is not there yet.
      for (const node of up) {
        const text = await node.metrics()
        if (RANGES.some((range) => sumOf(text, 'flockmq_range_voters', `"${range}"`) !== voters)) return false
      }
      return true
    }, `${voters} voters of each range`)
  }

  /** Waits until every running node reports that all feature gates are open. */
  async gatesOpen(): Promise<void> {
    for (const node of this.nodes.filter(({ up }) => up)) {
      await eventually(async () => {
        const { gates = [] } = (await node.get('/api/v1/gates')) as { gates?: { open: boolean }[] }
        return gates.length > 0 && gates.every(({ open }) => open)
      }, `the feature gates are open on ${node.name}`)
    }
  }

  async end(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()))
    rmSync(this.#directory, { recursive: true, force: true })
  }
}

/** The ranges of a new cluster. */
const RANGES = ['cluster-1', 'dist-1', 'inbox-1', 'retain-1']

interface NodeOptions {
  data: string
  args: readonly string[]
  prefix: readonly string[]
  token: string | null
}

export class NodeProcess {
  readonly name: string
  readonly data: string
  readonly #options: NodeOptions
  /** The arguments for the next start. */
  args: readonly string[]
  #cli: CliProcess | null = null
  /** The output of this node's earlier processes. */
  #earlierOutput = ''
  api = ''
  /** The gossip address. */
  address = ''

  constructor(name: string, options: NodeOptions) {
    this.name = name
    this.data = options.data
    this.#options = options
    this.args = options.args
  }

  get up(): boolean {
    return this.#cli !== null
  }

  get output(): string {
    return this.#cli?.stdout ?? ''
  }

  get pid(): number {
    return this.#cli!.child.pid!
  }

  /** Resolves when the current process exits. */
  get ended(): Promise<Finished> {
    return this.#cli!.finished
  }

  /** Says how the current process exited and what it printed. Null unless it has exited without `kill`. */
  get exitReport(): string | null {
    return this.#cli?.exitReport ?? null
  }

  /** The output of all processes that have run on this data directory. */
  get allOutput(): string {
    return this.#earlierOutput + this.output + (this.#cli?.stderr ?? '')
  }

  /** @param program the path of another build to run */
  async start(program?: string): Promise<void> {
    this.#cli = await this.#spawn(program)
    started.add(this)
    await this.#cli.waitFor(/^(ready|started) /m)
    this.api = this.listener('api')
    this.address = this.listener('cluster')
  }

  /** Starts a process that is expected to exit, and returns its exit code and output. */
  async ends(): Promise<Finished> {
    return await (await this.#spawn()).finished
  }

  /** Returns the address of the named listener. */
  listener(name: string): string {
    return new RegExp(`^listening {2}${name} \\(\\S+\\) (\\S+)$`, 'm').exec(this.output)![1]!
  }

  signal(signal: NodeJS.Signals): void {
    this.#cli!.kill(signal)
  }

  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Finished | null> {
    const cli = this.#cli
    if (cli === null) return null
    this.#cli = null
    started.delete(this)
    cli.kill(signal)
    cli.kill('SIGCONT')
    const finished = await cli.finished
    this.#earlierOutput += finished.stdout + finished.stderr
    return finished
  }

  /** Runs a CLI command against this node. */
  run(...args: string[]): Promise<Finished> {
    return runCli([...args, '--data', this.data], { prefix: this.#options.prefix })
  }

  /** Repeats an idempotent CLI command until it succeeds. It can fail during an election or a stall. */
  async runUntilOk(...args: string[]): Promise<Finished> {
    let last: Finished | undefined
    const succeeds = async () => {
      last = await this.run(...args)
      return last.code === 0
    }
    await eventually(succeeds, `"${args.join(' ')}" succeeds`).catch((cause: unknown) => {
      throw new Error(`${cause}\n${last?.stdout}${last?.stderr}`, { cause })
    })
    return last!
  }

  async members(): Promise<MemberList> {
    return (await this.get('/api/v1/members')) as MemberList
  }

  async get(path: string): Promise<unknown> {
    return await (await this.#fetch(path)).json()
  }

  async sees(other: NodeProcess): Promise<Member | undefined> {
    return (await this.members()).members.find(({ name }) => name === other.name)
  }

  /** Returns a metric summed over the series whose labels contain `labels`. */
  async metric(name: string, labels = ''): Promise<number> {
    return sumOf(await this.metrics(), name, labels)
  }

  /** Returns all metrics in the Prometheus text format. */
  async metrics(): Promise<string> {
    return await (await this.#fetch('/metrics')).text()
  }

  #spawn(program?: string): Promise<CliProcess> {
    const { prefix } = this.#options
    const own = ['--data', this.data, '--set', `node.name=${this.name}`, '--set', 'store.engine=memory']
    const options = program === undefined ? { prefix } : { prefix, program }
    return spawnCli(['start', ...own, ...ANY_PORTS, ...this.args], options)
  }

  #fetch(path: string): Promise<Response> {
    const { token } = this.#options
    return fetch(this.api + path, token === null ? {} : { headers: { authorization: `Bearer ${token}` } })
  }
}

function sumOf(metrics: string, name: string, labels: string): number {
  const lines = metrics.split('\n').filter((line) => line.startsWith(`${name}{`) || line.startsWith(`${name} `))
  return lines.filter((line) => line.includes(labels)).reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
}

/** Returns the parts of a member list on which all nodes must agree. */
export function facts({ cluster, members }: MemberList): object {
  return { cluster, members: members.map(({ since: _since, self: _self, ...rest }) => rest) }
}

/**
 * True if the node is listed as alive. One that restarted with an empty data directory is also listed as dead under its
 * old id.
 */
function isAlive(members: readonly Member[], node: NodeProcess): boolean {
  return members.some(({ name, state }) => name === node.name && state === 'alive')
}

/** Polls until the condition holds, and returns how long that took in ms. A failure names the nodes that exited. */
export async function eventually(
  condition: () => Promise<boolean>,
  what: string,
  maxMs = WAIT_MS_MAX,
): Promise<number> {
  const begin = performance.now()
  try {
    while (!(await condition())) {
      const waitedMs = performance.now() - begin
      if (waitedMs > maxMs) throw new Error(`Not within ${maxMs} ms: ${what}`)
      // Each poll costs the nodes CPU time, so a long wait polls less often.
      await delay(Math.min(POLL_MS + waitedMs / 10, POLL_MS_MAX))
    }
  } catch (cause) {
    // A request to a node can fail just before its exit is reported.
    await delay(POLL_MS)
    const exits = [...started].flatMap(({ name, exitReport }) => (exitReport ? [`Node ${name} ${exitReport}`] : []))
    throw exits.length === 0 ? cause : new Error([String(cause), ...exits].join('\n'), { cause })
  }
  return performance.now() - begin
}

export async function using(run: (fleet: Fleet) => Promise<void>): Promise<void> {
  const fleet = new Fleet()
  try {
    await run(fleet)
  } finally {
    await fleet.end()
  }
}
