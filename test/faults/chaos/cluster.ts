import { setTimeout as delay } from 'node:timers/promises'
import { connect, createSecureContext, type SecureContext } from 'node:tls'
import type { Api } from '../../../bench/harness/api.ts'
import { Ranges } from '../../../bench/harness/brokers/ranges.ts'
import { CpuQuotas, DEFAULT_PERIOD_MICROS } from '../../../bench/harness/cpu-quotas.ts'
import type { Health } from '../../../src/cluster/health.ts'
import { rssMib } from '../../../src/loadgen/proc.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { type Credentials, Fleet } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { SlowDisk } from '../../support/slow-disk.ts'
import { until } from '../../support/wait.ts'
import { type Dial, dialSocket } from '../durability/peer.ts'
import { FaultLog } from './fault-log.ts'
import {
  type DirectedLink,
  describeFault,
  type FaultAction,
  isOverload,
  type NetworkCapabilities,
  type Overload,
  type Round,
} from './plan.ts'
import { createUsers, loginOf, type User } from './users.ts'

const SETTINGS = ['log.level=warn', 'tenants.default.queueMessagesMax=1000000', 'tenants.default.queueBytesMax=1GiB']
const CRASH_CHARS_SHOWN = 2_000
/** The default number of voters of a range. */
const VOTERS = 3
/**
 * Split keys for three ranges per service. Each range has some of the workload's sessions and filters, so a publish
 * involves all three.
 */
const CUTS = { clientIds: ['flapper4', 'sleeper3'], topics: ['p/5', 't/b'] }

interface ActiveFault {
  deed: FaultAction
  /** Set for `throttle`. */
  quotas?: CpuQuotas
}

/** With `mixed`, the nodes alternate between the engines, starting with RocksDB. */
export const ENGINE_CHOICES = ['rocksdb', 'lmdb', 'mixed'] as const
export type EngineChoice = (typeof ENGINE_CHOICES)[number]

export interface ClusterOptions {
  nodes: number
  /** The storage engine of the nodes. Default `rocksdb`. */
  engine?: EngineChoice
  /** `node.workers` of every node. Default 1. */
  workers?: number
  /** Extra settings for all nodes. */
  set: readonly string[]
  /** Whether to inject network faults, if this machine supports that. */
  network: boolean
  /** Whether the nodes run on disks that can be slowed. Default false. */
  slowDisks?: boolean
}

/** Runs the nodes from what `flockmq init --tls` writes, and injects faults into them. */
export class Cluster {
  readonly powers: NetworkCapabilities
  /** Why network faults are disabled, or null if they are enabled. */
  readonly noNetwork: string | null
  readonly #network: Network | null
  /** By node. Empty if disks cannot be slowed. */
  readonly #disks: SlowDisk[] = []
  readonly #fleet: Fleet
  readonly size: number
  credentials!: Credentials
  #trust!: SecureContext
  /** Number of active faults, by node. */
  readonly #touches: number[]
  /** When the last fault of each node ended. */
  readonly #touchedMs: number[]
  /** By node, the number of active faults that keep it down, and of those that keep it paused. */
  readonly #downs: number[]
  readonly #stills: number[]
  readonly #faults = new Set<ActiveFault>()
  readonly faultLog = new FaultLog()
  /** Serializes the operations on each node. */
  readonly #chains: Promise<void>[]
  readonly counts = new Map<string, number>()
  /** Processes that exited unexpectedly, with their last output. */
  readonly crashes: string[] = []
  readonly #workers: number
  /** The `kill` faults that hit only one worker, and the `stop` faults that hit only the main process. */
  readonly #partial = new WeakSet<FaultAction>()

  static async start(options: ClusterOptions): Promise<Cluster> {
    const { nodes, engine = 'rocksdb', network, slowDisks } = options
    const reason = network ? Network.unavailableReason() : 'disabled with --no-network'
    const opened = reason === null ? Network.open(nodes) : null
    const noSlow = opened === null ? reason : await opened.enableDelays()
    const cluster = new Cluster(options, opened, { cuts: opened !== null, slows: noSlow === null }, noSlow)
    try {
      for (let i = 0; slowDisks && i < nodes; i++) cluster.#disks.push(new SlowDisk())
      await cluster.#begin(engine)
      return cluster
    } catch (error) {
      await cluster.end()
      throw error
    }
  }

  private constructor(
    options: ClusterOptions,
    network: Network | null,
    powers: NetworkCapabilities,
    noNetwork: string | null,
  ) {
    const { nodes, workers = 1, set } = options
    this.powers = powers
    this.noNetwork = noNetwork
    this.#network = network
    this.size = nodes
    this.#workers = workers
    this.#fleet = new Fleet({
      ...(network && { network }),
      workers,
      set: [...SETTINGS, ...set],
      onExit: (report) => {
        const [summary, ...output] = report.split('\n')
        this.crashes.push(`${summary} ${output.join('\n').slice(-CRASH_CHARS_SHOWN)}`)
      },
    })
    const each = <Value>(value: Value) => Array<Value>(nodes).fill(value)
    this.#touches = each(0)
    this.#touchedMs = each(Number.NEGATIVE_INFINITY)
    this.#downs = each(0)
    this.#stills = each(0)
    this.#chains = each(Promise.resolve())
  }

  get nodes(): readonly NodeProcess[] {
    return this.#fleet.nodes
  }

  /** The number of syncs that slow disks have delayed. */
  get delayedSyncs(): number {
    return this.#disks.reduce((sum, { delayedSyncs }) => sum + delayedSyncs, 0)
  }

  /** Returns how often the nodes have logged `message`. */
  countLogged(message: string): number {
    return this.nodes.reduce((sum, { allOutput }) => sum + allOutput.split(message).length - 1, 0)
  }

  /** The first node's HTTP API. */
  get api(): Api {
    const { api, trustingFetch } = this.nodes[0]!
    return { url: api, token: this.credentials.token, fetch: trustingFetch }
  }

  /** The address at which the nodes reach servers that this process starts. */
  get outsideHost(): string {
    return this.#network?.outsideAddress ?? '127.0.0.1'
  }

  /** Returns a function that connects a user's clients to a node over TLS. Connections fail while the node is down. */
  dial(index: number, user: User = 'app'): Dial {
    const node = this.nodes[index]!
    const { host, mqttPort: port } = node
    const dial = dialSocket(() => (node.up ? connect({ host, port, secureContext: this.#trust }) : null))
    return (handlers) => ({ ...dial(handlers), node: node.name, login: loginOf(user) })
  }

  /** Whether any fault has affected the node since `sinceMs`. */
  disturbedSince(node: number, sinceMs: number): boolean {
    return this.#touches[node]! > 0 || this.#touchedMs[node]! >= sinceMs
  }

  /** Injects the faults of a round, and resolves when all have been repaired. The workload supplies the storms. */
  async perform(round: Round, log: (line: string) => void): Promise<void> {
    await Promise.all(
      round.map(async (fault) => {
        await delay(fault.atMs)
        log(describeFault(fault))
        const repair = this.inject(fault.deed)
        await delay(fault.forMs)
        await repair()
      }),
    )
  }

  /** Starts a fault, and returns the function that repairs it. */
  inject(deed: FaultAction): () => Promise<void> {
    const fault = { deed }
    this.counts.set(deed.kind, (this.counts.get(deed.kind) ?? 0) + 1)
    this.#faults.add(fault)
    this.faultLog.begin(deed, performance.now())
    this.#begins(fault)
    return async () => {
      this.#faults.delete(fault)
      await this.#ends(fault)
      this.faultLog.end(deed, performance.now())
    }
  }

  /**
   * Waits until all nodes see each other and every range has a leader and all its voters. Returns the time taken in ms.
   */
  async whole(): Promise<number> {
    const beganMs = performance.now()
    await this.#fleet.waitUntilFormed()
    await this.ready([...this.nodes.keys()])
    return performance.now() - beganMs
  }

  /** Waits until the given nodes report that they are ready. */
  async ready(nodes: readonly number[]): Promise<void> {
    await until('the nodes are ready', async () =>
      (await Promise.all(nodes.map((node) => isReady(this.nodes[node]!)))).every(Boolean),
    )
  }

  rssMib(): (number | null)[] {
    return this.nodes.map((node) => (node.up ? rssMib(node.pid) : null))
  }

  /** The log lines above WARN, each prefixed with its node. */
  get errors(): string[] {
    return this.nodes.flatMap((node) =>
      node.allOutput
        .split('\n')
        .filter((line) => / (ERROR|FATAL)/.test(line))
        .map((line) => `${node.name}: ${line}`),
    )
  }

  /** Stops all nodes and runs `flockmq check` on each data directory. Returns the problems found. */
  async check(): Promise<string[]> {
    await this.#fleet.kill()
    const checks = await Promise.all(this.nodes.map((node) => runCli(['check', node.data])))
    return checks.flatMap(({ code, stdout, stderr }, i) =>
      code === 0 ? [] : [`${this.nodes[i]!.name}: flockmq check exited with ${code}: ${stdout}${stderr}`],
    )
  }

  async end(): Promise<void> {
    await this.#fleet.end()
    this.#network?.end()
    for (const disk of this.#disks) disk.end()
  }

  async #begin(engine: EngineChoice): Promise<void> {
    const fleet = this.#fleet
    const optionsOf = (i: number) => ({ engine: engineOf(engine, i), prefix: this.#disks[i]?.prefix ?? [] })
    this.credentials = await fleet.addSecured(this.size, optionsOf)
    this.#trust = createSecureContext({ ca: this.credentials.certificate })
    await fleet.startAll()
    await this.whole()
    const ranges = new Ranges(this.api)
    const isReplicated = async (): Promise<boolean> => (await ranges.list()).every(({ voters }) => voters >= VOTERS)
    // With more nodes than voters, some nodes have no replica of a range.
    if (this.size <= VOTERS) await fleet.replicated(this.size)
    else await until(`each range has ${VOTERS} voters`, isReplicated)
    await createUsers(fleet)
    const names = this.nodes.map(({ name }) => name)
    await ranges.spread(CUTS, names)
  }

  #begins(fault: ActiveFault): void {
    const { deed } = fault
    if (isOverload(deed)) return this.#delayDisks()
    for (const node of touchedBy(deed)) this.#touches[node]!++
    if ('ways' in deed) return this.#route(deed.ways)
    if (deed.kind === 'throttle') {
      fault.quotas = new CpuQuotas(
        deed.nodes.map((node) => this.nodes[node]!.pid),
        DEFAULT_PERIOD_MICROS,
      )
      return fault.quotas.limit(deed.cores)
    }
    const turn = this.counts.get(deed.kind)!
    if (this.#workers > 1 && deed.kind !== 'restart' && turn % 2 === 1) this.#partial.add(deed)
    if (deed.kind === 'kill' && this.#partial.has(deed)) {
      for (const node of deed.nodes) this.nodes[node]!.signalWorkers('SIGKILL', turn >> 1)
      return
    }
    for (const node of deed.nodes) {
      if (deed.kind === 'stop') this.#stills[node]!++
      else this.#downs[node]!++
      void this.#settle(node, deed.kind === 'restart' ? 'SIGTERM' : 'SIGKILL')
    }
  }

  async #ends({ deed, quotas }: ActiveFault): Promise<void> {
    if (isOverload(deed)) return this.#delayDisks()
    if ('ways' in deed) this.#route(deed.ways)
    else if (deed.kind === 'throttle') quotas!.remove()
    else if (deed.kind !== 'kill' || !this.#partial.has(deed)) {
      await Promise.all(
        deed.nodes.map((node) => {
          if (deed.kind === 'stop') this.#stills[node]!--
          else this.#downs[node]!--
          return this.#settle(node, 'SIGKILL')
        }),
      )
    }
    for (const node of touchedBy(deed)) {
      this.#touches[node]!--
      this.#touchedMs[node] = performance.now()
    }
  }

  /** Starts, stops, pauses or resumes the process to match its active faults. */
  #settle(index: number, signal: NodeJS.Signals): Promise<void> {
    this.#chains[index] = this.#chains[index]!.then(async () => {
      const node = this.nodes[index]!
      const down = this.#downs[index]! > 0
      if (down && node.up) await node.kill(signal)
      if (!down && !node.up) await node.start()
      if (node.up) node.signal(this.#stills[index]! > 0 ? 'SIGSTOP' : 'SIGCONT')
      const stopsAll = ({ deed }: ActiveFault) =>
        deed.kind === 'stop' && deed.nodes.includes(index) && !this.#partial.has(deed)
      if (this.#workers > 1) node.signalWorkers([...this.#faults].some(stopsAll) ? 'SIGSTOP' : 'SIGCONT')
    }).catch((error: unknown) => void this.crashes.push(String(error)))
    return this.#chains[index]!
  }

  /** Gives each disk the longest delay of its active faults. */
  #delayDisks(): void {
    for (const [node, disk] of this.#disks.entries()) {
      const delays = [...this.#faults].map(({ deed }) =>
        deed.kind === 'slow-disk' && deed.disks.includes(node) ? deed.delayMs : 0,
      )
      disk.setDelay(Math.max(0, ...delays))
    }
  }

  /** Configures each link to match the active faults. A cut takes precedence over a delay. */
  #route(ways: readonly DirectedLink[]): void {
    for (const { from, to } of ways) {
      const deeds = [...this.#faults].map(({ deed }) => deed).filter((deed) => goes(deed, from, to))
      this.#network!.mend(from, to)
      const slow = deeds.find((deed) => deed.kind === 'slow')
      if (deeds.some(({ kind }) => kind === 'cut')) this.#network!.cut(from, to)
      else if (slow?.kind === 'slow') this.#network!.slow(from, to, slow.delayMs, slow.lossPercent)
    }
  }
}

function engineOf(choice: EngineChoice, node: number): string {
  if (choice !== 'mixed') return choice
  return node % 2 === 0 ? 'rocksdb' : 'lmdb'
}

function goes(deed: FaultAction, from: number, to: number): boolean {
  return 'ways' in deed && deed.ways.some((way) => way.from === from && way.to === to)
}

function touchedBy(deed: Exclude<FaultAction, Overload>): Set<number> {
  return new Set('ways' in deed ? deed.ways.flatMap(({ from, to }) => [from, to]) : deed.nodes)
}

async function isReady(node: NodeProcess): Promise<boolean> {
  const answer = await node.fetch('GET', '/readyz')
  const { reasons } = (await answer.json()) as Health
  return answer.ok && !reasons.some(({ part }) => part === 'workers')
}
