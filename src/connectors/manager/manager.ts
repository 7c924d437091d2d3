import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import { ConfiguredDefinitions } from '../../kv/catalog/configured.ts'
import { ChangeFinisher } from '../../kv/catalog/finisher.ts'
import type { MetaAccess } from '../../kv/controller/meta-settings.ts'
import type { Liveness } from '../../kv/files/follower.ts'
import type { TenantStates } from '../../tenant/index.ts'
import type {
  ConnectorDefinition,
  ConnectorQueues,
  PartitionRunner,
  PartitionStatus,
  StartRunner,
} from '../contract.ts'
import { assignPartitions } from './assignment.ts'
import type { ConnectorCatalog } from './catalog.ts'
import { type ConfiguredConnector, configuredConnectors, connectorFileRules } from './file-rules.ts'
import type { ConnectorRecord } from './records.ts'

type ConfiguredConnectors = ConfiguredDefinitions<ConnectorRecord, ConfiguredConnector>

export interface ManagerOptions {
  self: NodeId
  catalog: ConnectorCatalog
  local: MetaAccess['local']
  /** Which other nodes are stopped. By default, none is. */
  peers?: Liveness
  queues: Pick<ConnectorQueues, 'setConnectors'>
  /** Only an active tenant's connectors run. By default, all tenants are active. */
  states?: Pick<TenantStates, 'isActive' | 'watch' | 'catchUp'>
  startRunner: StartRunner
  /** Returns the nodes that are currently available to run connectors. */
  nodes(): readonly NodeId[]
  clock: Clock
  log: Logger
}

/**
 * A connector's work is divided into partitions, which are assigned to nodes. This is the interval at which a node
 * checks which ones it must run. No checks run while the cluster has no connectors.
 */
const CHECK_MS = 500
/**
 * How long this node waits before it takes over sending a connector's messages from another node. That node needs the
 * time to record which messages were acknowledged. Otherwise they would be sent twice.
 */
const HANDOVER_MS = 1_000
/**
 * How long a shutdown waits for this node's connectors to store which messages the remote systems have acknowledged.
 */
const STOP_MS_MAX = 2_000

interface Running {
  runner: PartitionRunner
  version: number
  stopped: Promise<void> | null
}

/**
 * Runs this node's share of the cluster's connectors. Each connector's work is divided into partitions, and the manager
 * starts and stops those assigned to this node. It also saves the connectors from this node's configuration to the
 * cluster, and finishes connector changes that other nodes left incomplete. No timer runs while there are no
 * connectors.
 */
export class ConnectorManager {
  readonly #options: ManagerOptions
  readonly #checks: BackgroundTask
  /**
   * A connector's work is divided into numbered partitions. These are the ones running on this node, keyed by
   * `<connector id>/<partition>`.
   */
  readonly #running = new Map<string, Running>()
  /**
   * The earliest time at which this node may start each connector partition, by `<connector id>/<partition>`. The delay
   * lets the previous node stop it first. Infinity while the partition is assigned to another node.
   */
  #handovers = new Map<string, number>()
  readonly #configured: ConfiguredConnectors
  readonly #finisher: ChangeFinisher<ConnectorRecord>
  readonly #assignments = new WeakMap<ConnectorRecord, { nodes: string; owners: (NodeId | null)[] }>()
  #isStarted = false

  constructor(options: ManagerOptions) {
    this.#options = options
    this.#checks = new BackgroundTask(options.clock, () => this.#reconcile())
    const { catalog, local, self, peers, clock, log } = options
    const parts = { copy: catalog.copy, changes: catalog, meta: catalog.meta, local, self, peers, clock, log }
    this.#configured = new ConfiguredDefinitions(parts, connectorFileRules(catalog))
    // The node of a connector's first partition finishes its changes, even if the connector is paused.
    const isResponsible = (record: ConnectorRecord) => (this.#ownersOf(record, options.nodes())[0] ?? self) === self
    this.#finisher = new ChangeFinisher({ ...parts, isResponsible })
  }

  /**
   * Starts watching the stored connector definitions. Call it before clients can publish, because the definitions
   * decide which messages are queued for connectors.
   */
  follow(): void {
    const { catalog, queues } = this.#options
    catalog.copy.watch(() => {
      queues.setConnectors([...catalog.copy.records.values()].map((record) => catalog.connectorOf(record)))
      this.#checkSoon()
    })
    catalog.copy.follow(() => {})
    this.#options.states?.watch(() => this.#checkSoon())
  }

  /**
   * Starts the connectors that are assigned to this node, and the background jobs that apply changes to connector
   * definitions.
   */
  start(): void {
    this.#isStarted = true
    // A connector's work is divided into partitions, each run by one node. While this node was down, other nodes ran
    // its partitions. So delay starting them here, to give those nodes time to stop.
    for (const { id, definition } of this.#options.catalog.copy.records.values()) {
      if (this.#options.nodes().length < 2) break
      for (let partition = 0; partition < definition.partitions; partition++)
        this.#handovers.set(`${id}/${partition}`, Infinity)
    }
    this.#configured.follower.start()
    this.#finisher.start()
    this.#checks.run()
  }

  /**
   * Waits until the connectors defined in this node's configuration file have taken effect in the cluster, but at most
   * for `waitMsMax`.
   */
  configured(waitMsMax: number): Promise<void> {
    return this.#configured.follower.settled(waitMsMax)
  }

  /**
   * Checks whether these connector definitions can replace the ones in this node's configuration. Returns one line per
   * problem.
   */
  conflicts(definitions: Readonly<Record<string, ConnectorDefinition>>): string[] {
    return this.#configured.conflicts(configuredConnectors(definitions))
  }

  warnings(): string[] {
    return this.#configured.warnings()
  }

  notInEffect(): ReturnType<ConfiguredConnectors['notInEffect']> {
    return this.#configured.notInEffect()
  }

  /** Replaces the connectors of this node's configuration. The changes are stored in the background. */
  reconfigure(definitions: Readonly<Record<string, ConnectorDefinition>>): void {
    this.#configured.replace(configuredConnectors(definitions))
  }

  async stop(): Promise<void> {
    if (this.#checks.isStopped) return
    this.#checks.stop()
    this.#configured.follower.stop()
    this.#finisher.stop()
    await within(
      this.#options.clock,
      STOP_MS_MAX,
      Promise.all([...this.#running.keys()].map((key) => this.#stopRunner(key))),
    )
  }

  /**
   * Stops watching for changes to the stored connector definitions. Call it after the MQTT clients have disconnected.
   */
  unfollow(): void {
    this.#options.catalog.copy.stop()
  }

  nodesOf(record: ConnectorRecord): (NodeId | null)[] {
    return this.#ownersOf(record, this.#options.nodes()).map((node) =>
      record.paused || this.isSuspended(record) ? null : node,
    )
  }

  isSuspended({ tenant }: ConnectorRecord): boolean {
    return this.#options.states?.isActive(tenant) === false
  }

  localStatus(): PartitionStatus[] {
    return [...this.#running.values()].filter(({ stopped }) => stopped === null).map(({ runner }) => runner.status())
  }

  #checkSoon(): void {
    if (this.#isStarted) this.#checks.hurry()
  }

  #reconcile(): number | null {
    const isIdle = this.#options.catalog.copy.records.size === 0
    // A tenant may have been suspended while this node was down.
    if (!isIdle && this.#running.size === 0 && this.#options.states?.catchUp()) return CHECK_MS
    this.#reconcileRunners(isIdle ? [] : this.#options.nodes())
    return isIdle ? null : CHECK_MS
  }

  #reconcileRunners(nodes: readonly NodeId[]): void {
    const { catalog, self, startRunner, clock } = this.#options
    const nowMs = clock.monotonic()
    const handovers = new Map<string, number>()
    const kept = new Set<string>()
    for (const record of catalog.copy.records.values()) {
      if (record.paused || this.isSuspended(record)) continue
      for (const [partition, owner] of this.#ownersOf(record, nodes).entries()) {
        const key = `${record.id}/${partition}`
        const startMs = owner === self ? Math.min(this.#handovers.get(key) ?? nowMs, nowMs + HANDOVER_MS) : Infinity
        if (startMs > nowMs) {
          handovers.set(key, startMs)
          continue
        }
        if (record.state === 'applied' && !this.#running.has(key)) {
          const runner = startRunner(catalog.runnableOf(record), partition)
          this.#running.set(key, { runner, version: record.version, stopped: null })
        }
        // Stop the old version as soon as the definition changes. It has no rule for the messages of a new filter, and
        // would reject them.
        if (this.#running.get(key)?.version === record.version) kept.add(key)
      }
    }
    this.#handovers = handovers
    for (const key of this.#running.keys()) if (!kept.has(key)) void this.#stopRunner(key)
  }

  /**
   * Stops sending the messages of one of a connector's queues. It counts as running until it has fully stopped, because
   * a restart before then would take the queue away from it.
   */
  #stopRunner(key: string): Promise<void> {
    const running = this.#running.get(key)!
    running.stopped ??= running.runner.stop().then(() => {
      this.#running.delete(key)
      this.#checkSoon()
    })
    return running.stopped
  }

  /**
   * A connector's work is divided into partitions. Returns the node that runs each one. The result is cached, because
   * it is needed twice a second and rarely changes.
   */
  #ownersOf(record: ConnectorRecord, nodes: readonly NodeId[]): (NodeId | null)[] {
    const cached = this.#assignments.get(record)
    const key = nodes.join()
    if (cached?.nodes === key) return cached.owners
    const owners = assignPartitions(record.id, record.definition.partitions, nodes)
    this.#assignments.set(record, { nodes: key, owners })
    return owners
  }
}
