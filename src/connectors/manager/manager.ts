import { type Clock, within } from '../../base/clock.ts'
import { DeadlineTimer } from '../../base/deadline-timer.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { RetriedTasks, type WantedTask } from '../../base/retried-tasks.ts'
import type { PeerConfigurations } from '../../base/store-outcomes.ts'
import type {
  ConnectorDefinition,
  ConnectorQueues,
  PartitionRunner,
  PartitionStatus,
  StartRunner,
} from '../contract.ts'
import { assignPartitions } from './assignment.ts'
import type { ConnectorCatalog } from './catalog.ts'
import type { ConfiguredConnectors } from './configured.ts'
import { CONNECTORS_GATE, type ConnectorRecord, keyOf } from './records.ts'

export interface ManagerOptions {
  self: NodeId
  catalog: ConnectorCatalog
  configured: ConfiguredConnectors
  /** The configurations of the other nodes. By default, there are none. */
  peers?: PeerConfigurations
  queues: Pick<ConnectorQueues, 'setConnectors'>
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
 * How long to wait for the node that changed a connector's definition to update the connector's queues. After that,
 * another node updates them.
 */
const APPLY_GRACE_MS = 2_000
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
  readonly #timer: DeadlineTimer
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
  readonly #tasks: RetriedTasks
  readonly #assignments = new WeakMap<ConnectorRecord, { nodes: string; owners: (NodeId | null)[] }>()
  readonly #onConfigured: (() => void)[] = []
  #unfollow = () => {}
  #state: 'new' | 'running' | 'stopped' = 'new'

  constructor(options: ManagerOptions) {
    this.#options = options
    this.#timer = new DeadlineTimer(options.clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock: options.clock,
      blocked: () => (options.catalog.isEnabled ? null : `the feature gate "${CONNECTORS_GATE}" is not open yet`),
      warn: (task, reason) => {
        if (this.#state === 'running')
          options.log.warn({ task, reason }, 'Cannot apply a change to a connector yet: retrying')
      },
      attempted: () => this.#schedule(0),
    })
  }

  /**
   * Starts watching the stored connector definitions. Call it before clients can publish, because the definitions
   * decide which messages are queued for connectors.
   */
  follow(): void {
    const { catalog, queues, peers } = this.#options
    peers?.watch(() => this.#schedule(0))
    this.#unfollow = catalog.follow(() => {
      queues.setConnectors([...catalog.records.values()].map((record) => catalog.connectorOf(record)))
      this.#schedule(0)
    })
  }

  /**
   * Starts the connectors that are assigned to this node, and the background jobs that apply changes to connector
   * definitions.
   */
  start(): void {
    this.#state = 'running'
    // A connector's work is divided into partitions, each run by one node. While this node was down, other nodes ran
    // its partitions. So delay starting them here, to give those nodes time to stop.
    for (const { id, definition } of this.#options.catalog.records.values()) {
      if (this.#options.nodes().length < 2) break
      for (let partition = 0; partition < definition.partitions; partition++)
        this.#handovers.set(`${id}/${partition}`, Infinity)
    }
    this.#reconcile()
  }

  /**
   * Waits until the connectors defined in this node's configuration file have taken effect in the cluster, but at most
   * for `waitMsMax`.
   */
  async configured(waitMsMax: number): Promise<void> {
    if (this.#state === 'stopped' || this.#options.configured.pending().length === 0) return
    await within(this.#options.clock, waitMsMax, new Promise<void>((resolve) => this.#onConfigured.push(resolve)))
  }

  /**
   * Checks whether these connector definitions can replace the ones in this node's configuration. Returns one line per
   * problem.
   */
  conflicts(definitions: Readonly<Record<string, ConnectorDefinition>>): string[] {
    return this.#options.configured.conflicts(definitions)
  }

  notInEffect(): ReturnType<ConfiguredConnectors['notInEffect']> {
    return this.#options.configured.notInEffect()
  }

  /** Replaces the connectors of this node's configuration. The changes are stored in the background. */
  reconfigure(definitions: Readonly<Record<string, ConnectorDefinition>>): void {
    this.#options.configured.replace(definitions)
    this.#schedule(0)
  }

  async stop(): Promise<void> {
    if (this.#state === 'stopped') return
    this.#state = 'stopped'
    this.#timer.cancel()
    for (const resolve of this.#onConfigured.splice(0)) resolve()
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
    this.#unfollow()
  }

  nodesOf(record: ConnectorRecord): (NodeId | null)[] {
    return this.#ownersOf(record, this.#options.nodes()).map((node) => (record.paused ? null : node))
  }

  localStatus(): PartitionStatus[] {
    return [...this.#running.values()].filter(({ stopped }) => stopped === null).map(({ runner }) => runner.status())
  }

  #schedule(delayMs: number): void {
    if (this.#state === 'running') this.#timer.at(this.#options.clock.monotonic() + delayMs)
  }

  #reconcile(): void {
    const { catalog, configured } = this.#options
    const pending = configured.pending()
    const isIdle = pending.length + catalog.records.size + catalog.tombstones.size === 0
    const nodes = isIdle ? [] : this.#options.nodes()
    this.#reconcileRunners(nodes)
    this.#tasks.reconcile(this.#wantedTasks(pending, nodes))
    if (pending.length === 0) for (const resolve of this.#onConfigured.splice(0)) resolve()
    if (!isIdle) this.#schedule(CHECK_MS)
  }

  #reconcileRunners(nodes: readonly NodeId[]): void {
    const { catalog, self, startRunner, clock } = this.#options
    const nowMs = clock.monotonic()
    const handovers = new Map<string, number>()
    const kept = new Set<string>()
    for (const record of catalog.records.values()) {
      if (record.paused) continue
      for (const [partition, owner] of this.#ownersOf(record, nodes).entries()) {
        const key = `${record.id}/${partition}`
        const startMs = owner === self ? Math.min(this.#handovers.get(key) ?? nowMs, nowMs + HANDOVER_MS) : Infinity
        if (startMs > nowMs) {
          handovers.set(key, startMs)
          continue
        }
        if (record.applied && !this.#running.has(key)) {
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
      this.#schedule(0)
    })
    return running.stopped
  }

  /**
   * Returns the background jobs that this node should run to complete pending changes to connectors. The map is keyed
   * by job name, which also appears in log messages.
   */
  #wantedTasks(pending: readonly string[], nodes: readonly NodeId[]): Map<string, WantedTask> {
    const { catalog, configured, self } = this.#options
    const wanted = new Map<string, WantedTask>()
    // The node that began to update or delete a connector may fail halfway. The node assigned to the connector's first
    // partition then finishes the change, even if the connector is paused.
    const isResponsible = (record: ConnectorRecord) => (this.#ownersOf(record, nodes)[0] ?? self) === self
    for (const key of pending) wanted.set(`store ${key}`, { delayMs: 0, run: () => configured.store(key) })
    for (const record of catalog.records.values()) {
      if (record.applied || !isResponsible(record)) continue
      wanted.set(`apply ${keyOf(record)}`, { delayMs: APPLY_GRACE_MS, run: () => catalog.apply(record) })
    }
    for (const [id, record] of catalog.tombstones) {
      if (!isResponsible(record)) continue
      wanted.set(`purge ${keyOf(record)} (${id})`, { delayMs: APPLY_GRACE_MS, run: () => catalog.purge(record) })
    }
    return wanted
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
