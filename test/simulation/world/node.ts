import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { ClusterClock } from '../../../src/cluster/time/cluster-clock.ts'
import type { Address } from '../../../src/cluster/underlay/core/index.ts'
import type { SavedState } from '../../../src/cluster/underlay/shell/state-file.ts'
import type { Config } from '../../../src/config/index.ts'
import { AMPLE_PLAN } from '../../../src/config/memory-plan.ts'
import type { SuccessionStore } from '../../../src/data-dir/succession-file.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { Engine } from '../../../src/kv/engine/engine.ts'
import { BrokerNode, type NodePorts, type NodeSetup, type WatchedDisk } from '../../../src/node/broker-node.ts'
import type { NodeAdmin } from '../../../src/node/wiring/admin.ts'
import { reloadSettings } from '../../../src/node/wiring/configuration.ts'
import type { ServingContext } from '../../../src/process/context.ts'
import { loadPlugins } from '../../../src/runtime/plugins.ts'
import type { DiskPort } from '../../../src/runtime/ports.ts'
import { type ShutdownBudget, shutdownBudget } from '../../../src/runtime/shutdown-budget.ts'
import { type Stops, stopInReverse } from '../../../src/runtime/stops.ts'
import { workerConfig } from '../../../src/runtime/workers/config.ts'
import type { ConfiguredSettings } from '../../../src/tenant/settings-source.ts'
import type { SimulatedProcess } from '../simulator/world.ts'
import { Budget, type Costs } from './budget.ts'
import { SimGossip } from './gossip.ts'
import { MachineClock } from './machine-clock.ts'
import { openSimRpc, type SimRpc } from './rpc.ts'
import { DEFAULT_CONFIG, notSimulated, watchLog } from './setup.ts'
import type { BrokerWorld } from './world.ts'

const NO_GOSSIP_STATE: SavedState = { clusterName: 'sim', incarnation: 0, cluster: null, peers: [], left: false }
export const STOP_SECONDS_MAX = DEFAULT_CONFIG.node.stopSecondsMax

export type Storage = Pick<WatchedDisk, 'engine' | 'lossy' | 'repair' | 'watch'>

/** One simulated machine, with the state that survives the end of its process. */
export class Machine {
  readonly index: number
  readonly ip: string
  readonly gossipAddress: Address
  readonly rpcAddress: string
  readonly process: SimulatedProcess
  readonly time: MachineClock
  /** Null if work takes no time. */
  readonly budget: Budget | null
  /** The id in its data directory, which changes when the disk is wiped. */
  hostId: NodeId
  /** Takes effect at the next start. */
  zone: string | null = null
  /** Takes effect at the next start. */
  demoteWhenSlow = true
  /** The value of `node.name`, if it is not the machine's name. Takes effect at the next start. */
  nodeName: string | null = null
  /** Its configuration file, without the keys above and the seeds. Takes effect at the next start or reload. */
  config = DEFAULT_CONFIG
  /** The feature gates that its node declares. Takes effect at the next start. */
  gates = ALL_GATES
  /** The version that its node gossips. Takes effect at the next start. */
  version = '1'
  /** Set if this is a worker process of another machine's node. The test starts and ends it, in place of the pool. */
  worker: { index: number; parent: Machine } | null = null
  /** The CPU quota that the node can read. What it really gets is `EventLoop.cores`. */
  quotaCores = Number.POSITIVE_INFINITY
  gossipState = NO_GOSSIP_STATE
  /** The node's incarnation counter: see `StoredIncarnations`. */
  lives = 0
  files = emptyFiles()
  /** Null while its process is down. */
  node: Node | null = null
  /** Opens the disk at each start. */
  storage = (engine: Engine): Storage => ({
    engine,
    lossy: false,
    repair: undefined,
    watch: () => {},
  })
  #disks = 1

  constructor(world: BrokerWorld, index: number, costs?: Costs) {
    this.index = index
    this.ip = `10.0.0.${index + 1}`
    this.gossipAddress = `${this.ip}:7946` as Address
    this.rpcAddress = `${this.ip}:${this.config.rpc.port}`
    this.process = world.world.process(this.gossipAddress, { finiteCpu: costs !== undefined })
    this.budget = costs === undefined ? null : new Budget(world.world, this.process, costs)
    this.time = new MachineClock(this.process)
    this.hostId = `n${index + 1}` as NodeId
  }

  get name(): string {
    return `n${this.index + 1}`
  }

  /** The name of its disk. A replacement disk is empty and gets a new node id. */
  get disk(): string {
    return `disk-${this.#disks}`
  }

  get wipes(): number {
    return this.#disks - 1
  }

  wipe(): void {
    this.#disks++
    this.lives = 0
    this.files = emptyFiles()
    this.time.checkpoint = null
    this.hostId = `${this.name}-${this.#disks}` as NodeId
    this.gossipState = NO_GOSSIP_STATE
  }
}

/** Returns the small files of a new data directory. */
function emptyFiles(): Pick<DiskPort, 'succession' | 'usage'> {
  let usage: string | null = null
  const succession = {
    current: null as SuccessionStore['current'],
    save: (next: SuccessionStore['current']) => void (succession.current = next),
  }
  return {
    succession,
    usage: { read: () => usage, write: (text) => void (usage = text), remove: () => void (usage = null) },
  }
}

function workerContext(index: number, parent: Machine): NonNullable<ServingContext['worker']> {
  const handoff = { role: 'adopts', register: () => {}, notify: () => {} } as const
  return { index, parent: parent.hostId, ticketSecret: 'sim', handoff, damaged: notSimulated }
}

/** One incarnation of a node's process. It runs the production assembly, `BrokerNode`, on the ports of its machine. */
export class Node {
  readonly machine: Machine
  readonly clock: ClusterClock
  /** Resolves when the node accepts clients. */
  readonly started: Promise<void>
  gossip!: SimGossip
  rpc: SimRpc | undefined
  /** Exists from the next event on. Only a node that founds a cluster first listens for an existing one. */
  broker!: BrokerNode
  /** Exists once the node accepts clients. */
  admin!: NodeAdmin
  /** Whether {@link stop} has been called. */
  stopping = false
  readonly #it: BrokerWorld
  readonly #seeds: Address[]
  readonly #stops: Stops = []
  #budget: ShutdownBudget | null = null

  constructor(it: BrokerWorld, machine: Machine, seeds: Address[]) {
    this.#it = it
    this.machine = machine
    this.#seeds = seeds
    machine.process.restart()
    this.clock = machine.time.start()
    this.started = this.#start()
  }

  get peers() {
    return this.rpc!.peers
  }

  get overlay() {
    return this.broker.cluster.overlay
  }

  get ranges() {
    return this.broker.ranges
  }

  get dataPlane() {
    return this.broker.dataPlane
  }

  get settings() {
    return this.broker.plugins.settings
  }

  get events() {
    return this.broker.plugins.events
  }

  get quotas() {
    return this.broker.plugins.quotas
  }

  get mqtt() {
    return this.broker.mqtt!
  }

  get isListening(): boolean {
    return this.admin !== undefined
  }

  get ready(): boolean {
    return this.isListening && this.gossip.cluster !== null && this.dataPlane.health().ready
  }

  /** Replaces the section `tenants` of the machine's configuration, and reloads it. */
  configure(tenants: ConfiguredSettings): void {
    this.reload({ ...this.machine.config, tenants: { default: {}, ...tenants } as Config['tenants'] })
  }

  /** Replaces the machine's configuration. Settings that the cluster stores take effect once they are committed. */
  reload(config: Config): void {
    this.machine.config = config
    void reloadSettings(this.broker, { config: this.#config(), hidden: new Set() })
  }

  /** Shuts down as on SIGTERM. */
  async stop(secondsMax = STOP_SECONDS_MAX): Promise<void> {
    this.stopping = true
    this.#budget = shutdownBudget(this.clock, secondsMax, false)
    if (!this.isListening) await this.started
    await stopInReverse(this.#stops)
  }

  /** Ends the process, so that none of its callbacks runs again. */
  end(): void {
    this.rpc?.endListening()
    this.broker?.ranges.store.abandon()
  }

  async #start(): Promise<void> {
    const [it, stops, config] = [this.#it, this.#stops, this.#config()]
    const { machine } = this
    const fatal = (error: Error) => it.nodeFailed(this, error)
    const context: ServingContext = {
      hostId: machine.hostId,
      dataPath: machine.disk,
      version: machine.version,
      log: watchLog(it, machine.name),
      clock: this.clock.system,
      refuse: fatal,
      onDiskFailure: fatal,
      ...(machine.worker && { worker: workerContext(machine.worker.index, machine.worker.parent) }),
    }
    const budget: NodeSetup['budget'] = { msFor: (wait) => this.#budget!.msFor(wait) }
    const plugins = await loadPlugins(config, context, { objects: new Map([['object', it.auth]]) })
    // The process was killed before its first event.
    if (machine.node !== this) return await plugins.stop()
    stops.push(() => plugins.stop(budget.msFor('plugins')))
    if (it.reportsEvents)
      plugins.events.add({ name: 'sim', types: null, report: (event) => it.heard(machine.name, event) })
    machine.budget?.chargeLogins(plugins.auth)
    this.broker = await BrokerNode.open({ config, context, plugins, stops, budget }, this.#ports())
    this.broker.cluster.watchAlive('mqtt', (alive) => it.nodeLosses.sees(machine, alive))
    void this.broker.cluster.left.then(() => it.nodeLeft(this))
    it.onStart(this)
    this.admin = await this.broker.start({
      open: async (admin) => admin,
      close: async () => {},
      health: () => [],
      completeStatus: (status) => ({ ...status, listeners: [] }),
    })
  }

  #config(): Config {
    const { worker, disk } = this.machine
    const config = this.#nodeConfig(worker?.parent ?? this.machine)
    if (worker === null) return config
    // Every simulated process has its own address, and keeps its port.
    return { ...workerConfig(config, worker.index, disk, worker.parent.gossipAddress), rpc: config.rpc }
  }

  #nodeConfig({ config, name, nodeName, zone, demoteWhenSlow }: Machine): Config {
    const { auth } = this.#it
    return {
      ...config,
      node: { ...config.node, name: nodeName ?? name, zone, demoteWhenSlow },
      cluster: { ...config.cluster, seeds: this.#seeds },
      plugins: { ...config.plugins, auth: typeof auth === 'string' ? auth : 'object' },
    }
  }

  #ports(): NodePorts {
    const [it, machine] = [this.#it, this.machine]
    const { process, budget } = machine
    const disk = process.disk(machine.disk)
    return {
      clock: this.clock,
      random: it.world.random,
      defer: process.defer(),
      network: {
        gossip: (options) => (this.gossip = new SimGossip(it, machine, options)),
        rpc: async (config, parts) => (this.rpc = openSimRpc(it, machine, config, parts)),
        mqtt: { run: `${machine.hostId}.${machine.gossipState.incarnation + 1}` },
      },
      disk: {
        ...machine.storage(budget?.engine(disk) ?? disk),
        ...machine.files,
        incarnations: { next: () => ++machine.lives },
        addressBook: [],
      },
      resources: {
        filesMax: Number.POSITIVE_INFINITY,
        heapBytesMax: Number.POSITIVE_INFINITY,
        memory: AMPLE_PLAN,
        broadcastSizes: this.#it.broadcastSizes,
        cores: () => machine.quotaCores,
        busyMs: () => process.loop?.busyMs ?? 0,
        cpuMs: () => process.loop?.cpuMs ?? 0,
        meter: (ranges) => budget?.ranges(ranges) ?? ranges,
      },
      workers: () => ({ pool: null, handoff: undefined, retired: () => [] }),
      gates: machine.gates,
    }
  }
}
