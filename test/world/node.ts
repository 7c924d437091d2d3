import { Eviction } from '../../src/admin/maintenance/eviction.ts'
import { followRecords } from '../../src/admin/tenants/records.ts'
import { GuardedAuth } from '../../src/auth/index.ts'
import { NoAuth } from '../../src/auth/none.ts'
import { silentLogger } from '../../src/base/logging.ts'
import { ALL_GATES } from '../../src/cluster/feature-gates.ts'
import { metadataOf } from '../../src/cluster/member-metadata.ts'
import { Overlay } from '../../src/cluster/overlay/index.ts'
import type { ClusterClock } from '../../src/cluster/time/cluster-clock.ts'
import type { Address, ClusterId } from '../../src/cluster/underlay/core/index.ts'
import type { SavedState } from '../../src/cluster/underlay/shell/state-file.ts'
import { UnderlayLoop } from '../../src/cluster/underlay/underlay-loop.ts'
import { type Config, loadConfig } from '../../src/config/index.ts'
import { EventBus, ReservedTopics } from '../../src/events/index.ts'
import type { Engine } from '../../src/kv/engine/engine.ts'
import type { NodeId } from '../../src/model/ids.ts'
import { MqttServer } from '../../src/mqtt/index.ts'
import { syncPeersWithMembership } from '../../src/node/links.ts'
import { RangeNode, type RangeNodeOptions } from '../../src/node/range-node.ts'
import { type Services, startServices } from '../../src/node/services.ts'
import type { SettingsReport } from '../../src/node/settings/report.ts'
import type { StoredSettings } from '../../src/node/settings/stored-settings.ts'
import { ShutdownBudget } from '../../src/node/shutdown-budget.ts'
import { followSettings, mqttMetadata } from '../../src/node/wiring/settings.ts'
import { noRedirect } from '../../src/plugin/index.ts'
import { LINK_OPTIONS } from '../../src/rpc/link/core/index.ts'
import type { LinkTransport, WireEvents } from '../../src/rpc/link/transport.ts'
import { watchAlive } from '../../src/rpc/live-members.ts'
import { LinkedPeers } from '../../src/rpc/peers/peers.ts'
import { Quotas, SettingsSource } from '../../src/tenant/index.ts'
import type { ConfiguredSettings } from '../../src/tenant/settings-source.ts'
import { secretOf } from '../rpc/link/sim-links.ts'
import type { SimulatedProcess } from '../sim/world.ts'
import { Budget, type Costs } from './budget.ts'
import { SimGossipTransport } from './gossip.ts'
import { MachineClock } from './machine-clock.ts'
import { MQTT_OPTIONS, PRESENCE_TENANT, SETTINGS, watchLog } from './setup.ts'
import type { BrokerWorld } from './world.ts'

const SERVICES = ['mqtt', 'dist', 'inbox', 'retain'] as const
const RPC_PORT = 7947
const NO_GOSSIP_STATE: SavedState = { clusterName: 'sim', incarnation: 0, cluster: null, peers: [], left: false }
const SEED_LOOKUP_MS = 2
/** The default of `store.hangMs`. */
const HANG_MS = 5_000
/** The default of `node.stopSecondsMax`. */
export const STOP_SECONDS_MAX = 10
/** The default of `mqtt.rebalance.perSecond`. */
const EVICTIONS_PER_SECOND = 50
const LINKS_LOOK_MS = 10

export type Storage = Pick<RangeNodeOptions, 'engine' | 'lossy' | 'repair' | 'scrubIntervalMs'>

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
  /** What its configuration file sets. Takes effect at the next start. */
  settings: SettingsReport = {
    values: { 'dist.replicas': 3, 'inbox.replicas': 3, 'retain.replicas': 3 },
    defaults: {},
    tenants: { default: SETTINGS, [PRESENCE_TENANT]: { presence: true } },
  }
  /** If set, its node stores the settings of this file in the cluster when it starts. */
  config: Config | null = null
  /** The feature gates that its node declares. Takes effect at the next start. */
  gates = ALL_GATES
  /** The CPU quota that the node can read. What it really gets is `EventLoop.cores`. */
  quotaCores = Number.POSITIVE_INFINITY
  gossipState = NO_GOSSIP_STATE
  /** The node's incarnation counter: see `StoredIncarnations`. */
  lives = 0
  /** Null while its process is down. */
  node: Node | null = null
  /** Opens the disk at each start. */
  storage = (engine: Engine): Storage => ({ engine, lossy: false })
  #disks = 1

  constructor(world: BrokerWorld, index: number, costs?: Costs) {
    this.index = index
    this.ip = `10.0.0.${index + 1}`
    this.gossipAddress = `${this.ip}:7946` as Address
    this.rpcAddress = `${this.ip}:${RPC_PORT}`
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
    this.time.checkpoint = null
    this.hostId = `${this.name}-${this.#disks}` as NodeId
    this.gossipState = NO_GOSSIP_STATE
  }

  /** Gives it a file with the tenants of {@link settings}. Takes effect at the next start. */
  storeSettings(): void {
    const machine = { hostName: this.name, memoryBytes: 2 ** 33, cores: 2 }
    const { config } = loadConfig({ file: null, settings: [], environment: {}, machine })
    this.config = { ...config, tenants: this.settings.tenants as Config['tenants'] }
  }
}

/**
 * One incarnation of a node's process: the components that `startNode` assembles, on a simulated machine. HTTP, plugin
 * modules and sockets are left out.
 */
export class Node {
  readonly machine: Machine
  readonly clock: ClusterClock
  readonly gossip: UnderlayLoop
  gossipTransport: SimGossipTransport | undefined
  readonly peers: LinkedPeers
  readonly ranges: RangeNode
  readonly services: Services
  readonly settings: SettingsSource
  readonly storedSettings: StoredSettings
  readonly events: EventBus
  /** No quota is enforced until a test starts them. */
  readonly quotas: Quotas
  readonly mqtt: MqttServer
  /** Whether {@link stop} has been called. */
  stopping = false
  readonly overlay: Overlay
  readonly #wires: BrokerWorld['wires']
  readonly #endListening: () => void
  readonly #endJoining: () => void

  constructor(it: BrokerWorld, machine: Machine, seeds: readonly Address[]) {
    const { world, wires } = it
    const { process, budget, hostId: node, gossipAddress: address } = machine
    const { random } = world
    this.machine = machine
    this.#wires = wires
    process.restart()
    const [clock, defer, log] = [machine.time.start(), process.defer(), watchLog(it, machine.name)]
    this.clock = clock
    const disk = process.disk(machine.disk)
    const engine = budget?.engine(disk) ?? disk
    const identity = { name: machine.name, version: '0', zone: machine.zone, roles: SERVICES, rpc: String(RPC_PORT) }
    const fatal = (error: Error) => it.nodeFailed(this, error)
    const save = (state: SavedState) => {
      machine.gossipState = state
    }
    this.gossip = new UnderlayLoop(
      {
        clusterName: 'sim',
        hostId: node,
        seeds,
        expect: 0,
        userData: it.hasUserData,
        statePath: machine.disk,
        dissolve: async () => {
          if (it.hasUserData) return false
          await this.ranges.dissolve()
          return true
        },
        fatal,
        log,
        clock: process.clock(),
        random,
      },
      { writeNow: save, writeInBackground: save, settled: async () => {} },
    )
    const incarnation = this.gossip.nextIncarnation(machine.gossipState)
    this.gossip.run({
      address,
      ephemeralPort: false,
      metadata: metadataOf(identity),
      connect: (handlers) => {
        this.gossipTransport = new SimGossipTransport(it, machine, handlers)
        return this.gossipTransport
      },
      lookup: (done) =>
        process.clock().after(SEED_LOOKUP_MS, () => done({ seeds: [...seeds], missing: [], own: null })),
      freshClusterId: () => `cluster-${random.below(2 ** 31)}` as ClusterId,
    })
    this.peers = new LinkedPeers({
      cluster: 'sim',
      node,
      incarnation,
      authenticator: secretOf(world, 'secret'),
      random,
      log,
      defer,
      busyMs: () => process.loop?.busyMs ?? 0,
      clock: clock.system,
      clusterClock: clock,
      transport: guardedTransport(wires.transport(machine.rpcAddress), machine),
      links: LINK_OPTIONS,
      pendingMax: 100_000,
      streamsMax: 64,
      unauthenticatedMax: 256,
      sessionsMax: 1_024,
    })
    this.#endListening = wires.listen(machine.rpcAddress, (wire) =>
      guarded(this.peers.accept(budget?.wire(wire) ?? wire), machine),
    )
    this.#endJoining = syncPeersWithMembership(this.gossip, this.peers)
    const overlay = new Overlay({ underlay: this.gossip, clock, random })
    this.overlay = overlay
    this.ranges = new RangeNode({
      cluster: { underlay: this.gossip, overlay, peers: this.peers, incarnation },
      clusterName: 'sim',
      settings: machine.settings,
      ...machine.storage(engine),
      hangMs: HANG_MS,
      // The balancers start before the MQTT server exists.
      usage: () => ({
        busyMs: process.loop?.busyMs ?? 0,
        cpuMs: process.loop?.cpuMs ?? 0,
        connections: this.mqtt?.connections ?? 0,
        isOverloaded: (this.mqtt?.health().length ?? 0) > 0,
      }),
      capacity: () => ({ cores: machine.quotaCores, connections: MQTT_OPTIONS.connectionsMax }),
      demoteWhenSlow: machine.demoteWhenSlow,
      gates: machine.gates,
      clock,
      random,
      log,
      fatal,
      banned: fatal,
      defer,
    })
    const events = new EventBus({ clock: clock.system, logger: silentLogger })
    this.events = events
    events.add({ name: 'sim', types: null, report: (event) => it.heard(machine.name, event) })
    const settings = new SettingsSource({
      configured: machine.settings.tenants,
      plugin: null,
      logger: log,
    })
    this.settings = settings
    followRecords(this.ranges.meta, settings, log)
    this.ranges.clusterSettings.shareTenantsWith(settings)
    this.storedSettings = followSettings(this.ranges, { settings, self: node, clock, log })
    this.quotas = new Quotas({ clock, settings, events })
    const plugins = { settings, events, quotas: this.quotas, reservedTopics: new ReservedTopics() }
    this.services = startServices({
      clock,
      random,
      log,
      node,
      plugins,
      ranges: budget?.ranges(this.ranges) ?? this.ranges,
      defer,
      hlc: clock.hlc,
      incarnations: { next: () => ++machine.lives },
      leases: this.ranges.leasePorts('inbox'),
      others: {
        peers: this.peers,
        incarnation,
        watchAlive: (listener) => watchAlive(this.gossip, this.peers.clocks, 'mqtt', listener),
        hasClients: true,
        isSibling: () => false,
        isWorker: () => false,
        ownsClientIds: () => true,
      },
    })
    watchAlive(this.gossip, this.peers.clocks, 'mqtt', (alive) => it.nodeLosses.sees(machine, alive))
    this.ranges.start()
    if (machine.config !== null) void this.storedSettings.apply(machine.config)
    const provider = new NoAuth()
    const guard = { clock, logger: log, events, trusted: true }
    const auth = it.authOf?.(guard) ?? new GuardedAuth(budget?.auth(provider) ?? provider, guard)
    this.mqtt = new MqttServer(
      {
        ...this.services.parts,
        clients: this.services.parts.clients!,
        auth,
        balancer: noRedirect,
        ...(machine.config && { metadata: mqttMetadata(this.ranges) }),
        settings,
        events,
        clock,
        log,
        node,
        defer,
        run: `${node}.${incarnation}`,
      },
      MQTT_OPTIONS,
    )
    void this.mqtt.start()
    this.ranges.slowNodes.evictWith(
      new Eviction({
        redirector: this.mqtt.redirector,
        connections: () => this.mqtt.connections,
        references: () => [],
        announce: () => {},
        isDraining: () => this.ranges.balanceController.draining,
        perSecond: EVICTIONS_PER_SECOND,
      }),
    )
  }

  /** Reloads the section `tenants` of the configuration. */
  configure(tenants: ConfiguredSettings): void {
    this.settings.configure(tenants)
    this.ranges.clusterSettings.publish({ ...this.machine.settings, tenants })
  }

  get ready(): boolean {
    return this.gossip.cluster !== null && this.services.health().ready
  }

  /** Shuts down as on SIGTERM, in the same order as `assemble`. */
  async stop(secondsMax = STOP_SECONDS_MAX): Promise<void> {
    this.stopping = true
    this.storedSettings.stop()
    const clock = this.machine.process.clock()
    const budget = new ShutdownBudget(clock, secondsMax * 1_000)
    await this.ranges.drain(budget.msFor('leaders'))
    await this.mqtt.stop(budget.msFor('clients'))
    await this.services.stop(budget.msFor('services'))
    const endMs = clock.monotonic() + budget.msFor('links')
    while (!this.peers.drain() && clock.monotonic() < endMs) {
      await new Promise<void>((resolve) => void clock.after(LINKS_LOOK_MS, resolve))
    }
    this.#endJoining()
    this.peers.close()
    // The machine stays up, so every peer learns that its connection has closed.
    this.#wires.reset(this.machine.rpcAddress)
    this.#endListening()
    this.overlay.stop()
    await this.gossip.stop()
  }

  /** Ends the process, so that none of its callbacks runs again. */
  end(): void {
    this.#endListening()
    this.ranges.store.abandon()
  }
}

/** Delivers network events only while the process that they were meant for is alive. */
function guarded(events: WireEvents, { process, budget }: Machine): WireEvents {
  return {
    packet: process.guard((bytes) => {
      budget?.chargeFrame(bytes)
      events.packet(bytes)
    }),
    closed: process.guard((reason) => events.closed(reason)),
  }
}

function guardedTransport(transport: LinkTransport, machine: Machine): LinkTransport {
  return {
    dial: (target, events) => {
      const connected = machine.process.guard(() => events.connected())
      const wire = transport.dial(target, { ...guarded(events, machine), connected })
      return machine.budget?.wire(wire) ?? wire
    },
  }
}
