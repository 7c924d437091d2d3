import { BanList } from '../auth/index.ts'
import type { Logger } from '../base/logging.ts'
import { civilClock } from '../base/time/civil-time.ts'
import { type Random, within } from '../base/time/clock.ts'
import type { HealthReason } from '../cluster/health.ts'
import { hasMatchingRole } from '../cluster/roles.ts'
import type { ClusterClock } from '../cluster/time/cluster-clock.ts'
import type { Config } from '../config/index.ts'
import { type NodeAudit, openAudit } from '../features/audit/wiring.ts'
import { NodeClient } from '../features/cluster/node-service/client.ts'
import type { DataPlane } from '../features/data-plane.ts'
import { hasStoredData } from '../features/has-data.ts'
import { createDeparture, evictWhenSlow } from '../features/maintenance/wiring.ts'
import {
  connectionsOf,
  hasOverload,
  memoryRefusalOf,
  type NodeParts,
  type StorageParts,
} from '../features/node-parts.ts'
import { type NodeSpace, startSpace } from '../features/space/wiring.ts'
import { openTraffic } from '../features/traffic/wiring.ts'
import { withFormerDefault } from '../features/users/default-role.ts'
import { type MqttParts, MqttServer } from '../mqtt/index.ts'
import type { Listener } from '../mqtt/listener/contract.ts'
import type { ServingContext } from '../process/context.ts'
import { connectionsBeside } from '../process/fd-limit.ts'
import { ClusterNode } from '../runtime/cluster-node.ts'
import { HiddenAddresses } from '../runtime/hidden-addresses.ts'
import type { Plugins } from '../runtime/plugins.ts'
import type { DiskPort, MachinePorts } from '../runtime/ports.ts'
import { RangeNode } from '../runtime/range-node.ts'
import { followRecords } from '../runtime/settings/tenant-records.ts'
import { followSplitPoints } from '../runtime/split-points.ts'
import type { Stops } from '../runtime/stops.ts'
import type { WorkerPool } from '../runtime/workers/pool.ts'
import type { LeveledLogger } from '../telemetry/logging.ts'
import { memberNameLogger } from '../telemetry/member-name-logger.ts'
import { rateLimitedLogger } from '../telemetry/rate-limited-logger.ts'
import { brokerAccess } from './broker-access.ts'
import type { StatusPort } from './contract.ts'
import type { RangeLayer } from './data-plane.ts'
import { startDataPlane } from './data-plane.ts'
import { mqttOptions } from './options.ts'
import { StoredSettings } from './stored-settings.ts'
import { assertTimeouts } from './timeouts.ts'
import { type NodeAdmin, startAdmin } from './wiring/admin.ts'
import { Baseline } from './wiring/baseline.ts'
import { followClaim } from './wiring/claim.ts'
import { applyConfiguration, type FollowedConfiguration } from './wiring/configuration.ts'
import { type NodeConnectors, openConnectors } from './wiring/connectors.ts'
import { followRegistry } from './wiring/members.ts'
import { mqttMetadata } from './wiring/mqtt-metadata.ts'
import { startVerifiers } from './wiring/verifiers.ts'
import type { NodeWorkers } from './wiring/workers.ts'

export interface NodePorts extends MachinePorts {
  resources: MachinePorts['resources'] & {
    /** Wraps the ranges that the data plane uses, to account for their work. */
    meter?(ranges: RangeLayer): RangeLayer
  }
  disk: WatchedDisk
  workers(parts: StorageParts): NodeWorkers
}

export interface WatchedDisk extends DiskPort {
  /** Called once the ranges have started, to watch for damage and to keep the data directory's files current. */
  watch(parts: StorageParts): void
}

/** What a process serves on top of a node, such as its HTTP API. */
export interface EndpointsPort<Opened> extends StatusPort {
  /** Called when the node serves clients, before it announces itself. */
  open(admin: NodeAdmin): Promise<Opened>
  /** Called when the clients have left, even if `open` has failed. */
  close(): Promise<void>
}

export type NodeSetup = Pick<NodeParts, 'config' | 'context' | 'plugins' | 'stops' | 'budget'>

/**
 * The one assembly of a node, for a real process and for the simulator. {@link open} builds the components, and
 * {@link start} serves clients. Each step appends its counterpart to `stops`, which the caller runs in reverse.
 */
export class BrokerNode implements NodeParts {
  readonly config: Config
  readonly context: ServingContext
  readonly plugins: Plugins
  readonly stops: Stops
  readonly budget: NodeParts['budget']
  readonly ports: NodePorts
  readonly clock: ClusterClock
  readonly random: Random
  readonly log: LeveledLogger
  /** The rate-limited logger for events that clients can cause at will, such as failed TLS handshakes. */
  readonly clientsLog: Logger
  readonly cluster: ClusterNode
  readonly nodeClient: NodeClient
  readonly ranges: RangeNode
  readonly storedSettings: StoredSettings
  readonly bans: BanList
  readonly dataPlane: DataPlane
  readonly baseline: Baseline
  readonly space: NodeSpace
  readonly departure: NodeParts['departure']
  readonly workers: WorkerPool | null = null
  readonly retiredWorkers: NodeWorkers['retired']
  readonly audit: NodeAudit
  readonly connectors: NodeConnectors
  readonly traffic: ReturnType<typeof openTraffic>
  readonly mqtt: MqttServer | null = null
  /** Null before {@link start}, and in a worker, which leaves the configured definitions to its main process. */
  configured: FollowedConfiguration | null = null
  listening: readonly Listener[] = []

  /** Starts gossip and RPC, and builds the other components on them. */
  static open(setup: NodeSetup, ports: NodePorts): Promise<BrokerNode> {
    assertTimeouts()
    setup.plugins.events.useClock(civilClock(ports.clock))
    // Gossip may meet another cluster before the rest of the node exists.
    let node: BrokerNode | null = null
    const opened: Promise<BrokerNode> = ClusterNode.start({
      ...setup,
      ports,
      hasUserData: () => (node !== null && connectionsOf(node) > 0) || hasStoredData(ports.disk.engine),
      hasQuorum: () => node?.ranges.readiness.hasQuorum('cluster') ?? false,
      dissolve: async () => (await opened).ranges.dissolve(),
    }).then((cluster) => (node = new BrokerNode(setup, ports, cluster)))
    return opened
  }

  private constructor({ config, context, plugins, stops, budget }: NodeSetup, ports: NodePorts, cluster: ClusterNode) {
    const { clock, disk } = ports
    this.config = config
    this.context = context
    this.plugins = plugins
    this.stops = stops
    this.budget = budget
    this.ports = ports
    this.clock = clock
    this.random = ports.random
    this.log = context.log
    this.clientsLog = rateLimitedLogger(memberNameLogger(this.log, cluster.nameOf), clock)
    this.cluster = cluster
    this.nodeClient = new NodeClient(cluster.services)
    stops.push(() => cluster.stop(budget.msFor('links')))

    this.ranges = this.#openRanges()
    // The data plane closes the ranges, unless it fails to start.
    stops.push(() => this.ranges.abandon())
    followRegistry(this, disk.addressBook)
    this.storedSettings = this.#followSettings()
    stops.push(() => this.storedSettings.stop())
    this.bans = new BanList(this.ranges.records, civilClock(clock))

    this.dataPlane = this.#startDataPlane()
    stops.push(() => this.dataPlane.stop(budget.msFor('dataPlane')))
    this.baseline = new Baseline(this, ports.gates)
    this.ranges.readiness.barredWhile(() => this.dataPlane.parts.barriers.ofClient(null)?.kind === 'cluster')
    cluster.services.fence = this.ranges.fences
    cluster.rpc.useTenants(this.dataPlane.parts.states)
    if (plugins.splitPoints !== null && context.worker === undefined)
      stops.push(followSplitPoints(plugins.splitPoints, this.ranges, clock))
    this.ranges.start()
    disk.watch(this)
    this.space = startSpace(this, disk.engine)

    const { pool, handoff, retired } = ports.workers(this)
    this.workers = pool
    this.retiredWorkers = retired
    followClaim(this)
    this.audit = openAudit(this)
    this.connectors = openConnectors(this)
    this.traffic = openTraffic(this)
    this.mqtt = this.#createMqttServer(handoff)
    this.departure = createDeparture(this)
  }

  /** Applies the configuration, opens the listeners, the administration and the endpoints, and announces the node. */
  async start<Opened>(endpoints: EndpointsPort<Opened>): Promise<Opened> {
    const { mqtt, workers, stops } = this
    // A worker leaves the definitions, and the decision to turn clients away, to its main process.
    if (this.context.worker === undefined) {
      // The listeners open afterwards, so that no early publish or login is refused while there is a quorum.
      this.configured = await applyConfiguration(this, this.connectors, this.storedSettings)
      this.ranges.readiness.avoidWhile(() => memoryReasons(this))
    }
    await startVerifiers(this)
    this.listening = (await mqtt?.start()) ?? []
    // The HTTP API stops after the MQTT clients have left. Otherwise a load balancer would see its health check fail and
    // cut their connections first.
    stops.push(() => endpoints.close())
    stops.push(async () => {
      const msMax = this.budget.msFor('clients')
      this.departure?.stop()
      await Promise.all([mqtt?.stop(msMax), workers?.stop(msMax)])
      await within(this.clock, this.budget.msFor('clients'), this.dataPlane.parts.router.finished())
    })
    this.plugins.serve(brokerAccess(this.dataPlane.parts, this.clock))
    const admin = startAdmin(this, this.ports.disk, endpoints)
    const opened = await endpoints.open(admin)
    this.#announce(admin)
    stops.push(() => this.#withdraw(admin))
    stops.push(() => this.baseline.stop())
    return opened
  }

  #announce({ rangeAdmin, replacement }: NodeAdmin): void {
    this.cluster.announce(false)
    evictWhenSlow(this)
    rangeAdmin.decommissioner.start()
    replacement.start()
  }

  /** The first step of a shutdown: refuses new work, and hands connectors and leaderships to other nodes. */
  async #withdraw({ rangeAdmin, replacement, rebalance }: NodeAdmin): Promise<void> {
    const { cluster, ranges, connectors, clock } = this
    rangeAdmin.decommissioner.stop()
    replacement.stop()
    rebalance.stop()
    cluster.rpc.stopServices()
    cluster.announce(true)
    const msMax = this.budget.msFor('leaders')
    await Promise.all([within(clock, msMax, connectors.manager.stop()), ranges.drain(msMax)])
  }

  #openRanges(): RangeNode {
    const { config, context, cluster, ports } = this
    const clients = () => ({
      connections: connectionsOf(this),
      ownConnections: this.mqtt?.connections ?? 0,
      isOverloaded: hasOverload(this),
    })
    const log = memberNameLogger(this.log, cluster.nameOf)
    return new RangeNode({ ...ports, config, context, cluster, clients, log })
  }

  /** Gives the plugins the tenant settings, users and roles that are stored in the cluster. */
  #followSettings(): StoredSettings {
    const { context, plugins, clock, log } = this
    const { metaSettings: meta, meta: local, clusterSettings: nodes, records } = this.ranges
    followRecords(local, plugins.settings, log)
    nodes.shareTenantsWith(plugins.settings)
    plugins.attachRecords(withFormerDefault(records, local))
    return new StoredSettings({
      meta,
      local,
      nodes,
      peers: nodes,
      settings: plugins.settings,
      self: context.hostId,
      clock,
      log,
    })
  }

  #startDataPlane(): DataPlane {
    const { config, context, plugins, cluster, ranges, bans, clientsLog } = this
    const { clock, random, defer, disk, resources } = this.ports
    return startDataPlane({
      memory: resources.memory,
      broadcastSizes: resources.broadcastSizes,
      clock,
      hlc: clock.hlc,
      random,
      defer,
      log: clientsLog,
      node: context.hostId,
      plugins,
      bans,
      ranges: resources.meter?.(ranges) ?? ranges,
      matches: hasMatchingRole(config.node.roles),
      packetBytesMax: config.mqtt.limits.packetBytesMax,
      turnMsMax: config.mqtt.limits.turnMsMax,
      usage: { spool: disk.usage, ...config.usage },
      labelsMax: config.metrics.tenantsMax,
      awaitsRestore: config.node.awaitRestore,
      incarnations: disk.incarnations,
      leases: ranges.leasePorts('inbox'),
      others: {
        peers: cluster.peers,
        incarnation: cluster.incarnation,
        watchAlive: (listener) => cluster.watchAlive('mqtt', listener),
        watchPublishers: (listener) => cluster.watchAlive(hasMatchingRole, listener),
        hasClients: config.node.roles.includes('mqtt'),
        isSibling: (member) => cluster.isSibling(member),
        isWorker: (member) => cluster.isWorker(member),
      },
    })
  }

  /** Returns null if this node has no mqtt role. */
  #createMqttServer(handoff: NodeWorkers['handoff']): MqttServer | null {
    const { config, context, dataPlane, plugins, bans } = this
    const { clock, defer, network, disk, resources } = this.ports
    const { clients } = dataPlane.parts
    if (clients === null) return null
    const storeFiles = () => disk.engine.stats().pressure?.files ?? 0
    const shared = { ...dataPlane.parts, ...plugins, ...network.mqtt, clients, bans, handoff, clock, defer }
    const parts: MqttParts = {
      ...shared,
      node: context.hostId,
      log: this.clientsLog,
      balancer: this.traffic.balancer,
      callerMemory: this.cluster.callerMemory,
      metadata: mqttMetadata(this.ranges),
      addresses: new HiddenAddresses(this),
      connectionsFitting: () => connectionsBeside(storeFiles(), resources.filesMax, config.node.workers),
    }
    return new MqttServer(parts, mqttOptions(config, resources))
  }
}

function memoryReasons(parts: Pick<NodeParts, 'mqtt' | 'workers'>): HealthReason[] {
  const refusal = memoryRefusalOf(parts)
  return refusal === null ? [] : [{ part: 'memory', message: `The node refuses new connections: ${refusal}` }]
}
