/** What a feature with stored data declares, and what the node gives it. README.md describes how to add one. */

import type { ApiRoute } from '../api/index.ts'
import type { BanList } from '../auth/index.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import type { QueueingDelay } from '../base/scheduling/queueing-delay.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import type { Clock, Random } from '../base/time/clock.ts'
import type { Gate } from '../cluster/feature-gates.ts'
import type { NodeNames } from '../cluster/node-names.ts'
import type { Config, LoadedConfig } from '../config/index.ts'
import type { UsageSpool } from '../data-dir/usage-file.ts'
import type { DistService } from '../dist/index.ts'
import type { SpaceCeilings } from '../domain/space-ceiling.ts'
import type { EventBus, ReservedTopics } from '../events/index.ts'
import type { createInbox } from '../inbox/index.ts'
import type { CatalogEntry, CatalogKind } from '../kv/catalog/kind.ts'
import type { KeySpace, RangeClient } from '../kv/client/client.ts'
import type { MetaAccess } from '../kv/controller/meta-settings.ts'
import type { Liveness } from '../kv/files/follower.ts'
import type { ReadBudget } from '../kv/flow/read-budget.ts'
import type { ReadScheduler } from '../kv/flow/read-scheduler.ts'
import type { LazyKeySpaceName } from '../kv/key-spaces.ts'
import type { Mend } from '../kv/mend/mend.ts'
import type { MetaObserver, Setting } from '../kv/meta/index.ts'
import type { Coprocessor, KeySpaceName, RangeDescriptor, RangeObserver } from '../kv/range/coprocessor.ts'
import type { Reconciler } from '../kv/range/reconcile.ts'
import type { ErasedCoprocessor } from '../kv/store/erased-types.ts'
import type { ServeOptions } from '../kv/store/store.ts'
import type { Barriers, Receiver, Router, RulesRow, TopicPrefix, TrafficMeter } from '../mqtt/index.ts'
import type { createRetain } from '../retain/index.ts'
import type { Peers, ServiceHost } from '../rpc/index.ts'
import type { QuotaIndex, SettingsSource, TenantStates } from '../tenant/index.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import type { BackupStage } from './backup/stage.ts'
import type { KeySpaceSalvage } from './salvage.ts'
import type { TenantData } from './tenant/deletion/tenant-data.ts'
import type { UsageMeter } from './tenant/quota-sync.ts'

/** The members other than `open` need no running node, so offline commands such as `check` can use them. */
export interface FeatureDescriptor {
  /** The feature's own ranges. No column family can be added, so a new feature uses `sections` instead. */
  keySpace?: StoredKeySpace
  /** The sections of the cluster metadata that hold the feature's user data. */
  sections?: readonly StoredSection[]
  /** The catalog of its definitions. When a tenant is deleted, these go before any feature's `tenantData`. */
  catalog?: CatalogKind<CatalogEntry>
  /** How the feature's data is backed up and restored. For one of its `sections`, use `sectionStage`. */
  backup?: BackupStage | readonly BackupStage[]
  /** For a feature without a key space: stores lost records again, before and after a mend reconciles the key spaces. */
  mend?: { before(mend: Mend): void; after(mend: Mend): void }
  /** Opens the feature in one process of a node, which may be a worker. The router does not exist yet. */
  open(context: FeatureContext): RunningFeature
}

export interface StoredKeySpace {
  name: Exclude<KeySpaceName, 'cluster'>
  /** How its data is read from a damaged store. Absent if a backup does not hold it. */
  salvage?: KeySpaceSalvage
  /** Its invariants, for `check`, for the mend of a last copy and for `salvage`. */
  reconcile: Reconciler
  /** Names a record for operators, by its tenant and its topic or client id. It may throw if the key is malformed. */
  nameRecord(key: Uint8Array): string
  /**
   * Stores lost records again that another key space implies. A mend calls it before `reconcile`, whichever key space is
   * damaged. It must be cheap if none of its records is affected.
   */
  restore?(mend: Mend): void
  /** With `deferring`: rewrites an encoded batch of commands, so that it is safe to apply after a lost log entry. */
  afterLostEntry?(batch: Uint8Array): Uint8Array
  /** Whether a record is user data, and not just bookkeeping or implied by a definition. By default, all are. */
  isUserData?(key: Uint8Array, value: Uint8Array): boolean
  /** The state machine, if it defers its writes. `check` then applies the Raft log before it verifies a range. */
  deferring?: ErasedCoprocessor
}

export interface StoredSection {
  name: string
  /** Whether a configuration file has created a setting, so that it does not count as user data. */
  isConfigured?(value: Uint8Array): boolean
  /** True if a setting can restrict its tenant's clients. They are then banned if damage destroys its last copy. */
  restricts?: true
  /** Throws if a setting is damaged. `check` reports the message of the error. */
  verify?(setting: Setting): void
}

/** The parts of a node that exist before its features open. `dist`, `inbox` and `retain` are the MQTT core. */
export interface FeatureContext {
  node: string
  clock: Clock
  random: Random
  log: Logger
  /** Schedules a callback for the next event loop iteration. */
  defer(callback: () => void): void
  scheduler: Scheduler
  readScheduler: ReadScheduler
  readBudget: ReadBudget
  delay: QueueingDelay
  ranges: FeatureRanges
  /** Like `ranges.serve`, but the ranges also report their queueing delay to admission control. */
  serve: FeatureRanges['serve']
  /** Returns the ids of the ranges of a key space that this node leads. */
  ledIds(keySpace: KeySpaceName): ReadonlySet<string>
  peers: Peers
  dist: DistService
  /** False on a node that has no copy of the routes, and so cannot route messages. */
  matches: boolean
  inbox: ReturnType<typeof createInbox>
  retain: ReturnType<typeof createRetain>
  settings: SettingsSource
  states: TenantStates
  quotas: QuotaIndex
  ceilings: SpaceCeilings
  events: EventBus
  reservedTopics: ReservedTopics
  barriers: Barriers
  /** Counts traffic for the tenants' bills. */
  meter: TrafficMeter
  /** The key spaces whose bytes are billed. A feature adds its own when it opens. */
  rangeBytes: Map<KeySpaceName, RangeBytes>
  usage: UsageOptions
  /** Maximum tenants with a metric label of their own. */
  labelsMax: number
  bans?: BanList | undefined
}

export interface UsageOptions {
  flushSeconds: number
  spool?: UsageSpool | undefined
}

/** The replicated storage, as a feature uses it. */
export interface FeatureRanges {
  serve<Command, Response, Query, QueryResult, Effect>(
    coprocessor: Coprocessor<Command, Response, Query, QueryResult, Effect>,
    observer: RangeObserver<Effect>,
    options?: ServeOptions<Command>,
  ): RangeClient<Command, Response, Query, QueryResult>
  /** This node's copy of the cluster metadata. */
  meta: MetaObserver
  /** The client of the range that stores the cluster metadata. */
  metaRanges: MetaAccess['meta']
  /** Which other nodes are stopped. By default, none is. */
  clusterSettings?: Liveness
  /** Returns the ranges of a key space that this node leads. */
  led(keySpace: KeySpaceName): readonly RangeDescriptor[]
  /** Returns a key space that is created on first use. */
  keySpace(name: LazyKeySpaceName): KeySpace
  /** Whether a feature gate is open. */
  isOpen(gate: Gate): boolean
}

/** A feature in one process. The node calls `start`, `configuration`, `routes`, `drain` and `stop` in this order. */
export interface RunningFeature extends MetricSource {
  /** The objects that the feature offers to the MQTT server. They are added to `DataPlane.parts`. */
  parts?: object
  /** The feature's rows in the publish stage: its topic prefixes, the rules step, and its kinds of receivers. */
  prefixes?: readonly TopicPrefix[]
  /** At most one feature supplies this step. */
  rules?: RulesRow
  receivers?: readonly Receiver[]
  /** Stored data that counts against the tenants' quotas. */
  usage?: UsageMeter
  /** Counts and removes a tenant's data when the tenant is deleted. */
  tenantData: TenantData
  /** Starts the background work. */
  start?(router: Router): void
  configuration?: FeatureConfiguration
  /** Returns the routes under `/api/v1`. Each declares its `role`. The API authorizes, audits and documents them. */
  routes?(context: RouteContext): readonly ApiRoute[]
  /** Finishes the work in flight, for at most `msMax`. The other features and the links still run. */
  drain?(msMax: number): Promise<void>
  stop?(): void
}

/** How a feature follows the configuration file. Only the main process of a node calls these methods. */
export interface FeatureConfiguration {
  /** Applies the file at start-up, and after each reload. */
  apply(config: Config, emptyLimits?: LoadedConfig['emptyLimits']): void
  /** Resolves when the file is in effect, or after `msMax`. At start-up, the listeners open only afterwards. */
  applied(msMax: number): Promise<void>
  /** Returns the file's definitions that are not in effect. The node refuses publishes that match one without a `problem`. */
  pending(): PendingDefinition[]
  /** Returns one line for each reason to refuse a reload. It changes nothing. */
  conflicts(config: Config): string[]
  /** Returns the warnings that the response to a reload shows. */
  warnings(before: Config, after: Config): string[]
}

export interface PendingDefinition {
  /** Such as `stream "history"`. */
  subject: string
  tenant: string
  /** Those of its topic filters whose messages would miss it. */
  filters: readonly string[]
  /** The feature gates that it needs. */
  gates: readonly Gate[]
  /** Why the cluster has refused it, if it has. */
  problem?: string | undefined
}

export interface RouteContext {
  names: NodeNames
  /** Serves and calls gRPC services, for a route that needs data from other nodes. */
  rpc: ServiceHost
  /** Whether this process accepts MQTT clients. */
  hasClients: boolean
}
