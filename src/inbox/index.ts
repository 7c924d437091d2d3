import type { Scheduler } from '../base/scheduling/scheduler.ts'
import { EndedSessionLog } from '../events/index.ts'
import type { RangeObserver } from '../kv/range/coprocessor.ts'
import type { WatchReplicas } from '../kv/store/replica-observer.ts'
import { QueueClient } from './backlog/client.ts'
import { EndedGroups } from './backlog/ended-groups.ts'
import type { LocalQueueSizes } from './backlog/local-sizes.ts'
import { QueueMetrics } from './backlog/metrics.ts'
import { withBacklogQueries } from './backlog/queries.ts'
import { InboxExporter } from './backup/export.ts'
import { InboxRestorer } from './backup/restore.ts'
import type { Inbox, InboxUsageByTenant } from './contract.ts'
import { DeadLetterClient } from './dead-letters/dead-letter-client.ts'
import { withIndexedSweep } from './fencing/indexed-sweep.ts'
import { FillingQueues } from './filling/client.ts'
import { withFillingQuery } from './filling/query.ts'
import type { DeclaredQueues } from './groups/declared-queues.ts'
import type { Incarnations, LeasePorts } from './leases/contract.ts'
import { NodeLeases } from './leases/node-leases.ts'
import { InboxObserver } from './observer.ts'
import { type DivisionPolicy, GroupDivider } from './partitions/divider.ts'
import type { InboxRanges } from './ranges.ts'
import type { RepeatFilter } from './repeat-filter.ts'
import { ExpiryLifter } from './sessions/expiry-lifter.ts'
import { type InboxCoprocessor, inboxCoprocessor } from './store/coprocessor.ts'
import type { Effect } from './store/effects.ts'
import { loadExtensions } from './store/extensions.ts'
import { type Command, commandBytesOf } from './store/tables.ts'
import { createStoreClient, type InboxStoreClient, type InboxStoreClientOptions } from './store-client.ts'
import { TenantInboxes } from './tenants/tenant-inboxes.ts'
import { withUsageHandover } from './tenants/usage-handover.ts'
import { withOrphanedWills } from './wills/orphaned-wills.ts'
import { withPacedTimers } from './wills/timer-pacing.ts'

export type { QueueClient } from './backlog/client.ts'
export type { LocalQueueSizes } from './backlog/local-sizes.ts'
export {
  furthestBehind,
  LARGEST_MAX,
  PROBLEMS_MAX,
  QUEUE_KINDS,
  QUEUE_SORTS,
  type QueueKind,
  type QueueProblems,
  type QueueReport,
  type QueueSelection,
  STUCK_SECONDS,
  type WholeQueue,
} from './backlog/types.ts'
export type { ExportedInbox, InboxExporter } from './backup/export.ts'
export type { InboxRestorer, RestorePart } from './backup/restore.ts'
export { hasExpired } from './backup/store/restore.ts'
export type { ExportPosition, RestoredEntry, RestoredSession } from './backup/store/types.ts'
export { INBOX_SERVICE, InboxClient } from './client.ts'
export type * from './contract.ts'
export type {
  DeadLetter,
  DeadLetterClient,
  Edited,
  NewDeadLetter,
  Redeliver,
} from './dead-letters/dead-letter-client.ts'
export { ClientWindow } from './feed/core/client-window.ts'
export { Isolation } from './feed/core/isolation.ts'
export { StorageWindow } from './feed/core/storage-window.ts'
export type { DeclaredQueues } from './groups/declared-queues.ts'
export type { Incarnations, LeasePorts } from './leases/contract.ts'
export { PINGS_AFTER_MS, SLEPT_MS } from './leases/lease-holder.ts'
export type { GroupDivider } from './partitions/divider.ts'
export { partitionInbox, sequenceBase } from './partitions/store/partitions.ts'
export { LINGER_MS as PRESENCE_LINGER_MS, PRESENCE_RETRY_MS } from './presence/store/presence.ts'
export { queueFull } from './queue/full-queues.ts'
export { RECENT_MS } from './queue/store/dedup.ts'
export {
  FAILURE_REASONS,
  type FailureReason,
  finalFailure,
  GROUP_FAILURE_REASONS,
} from './queue/store/failure-record.ts'
export { encodeEntry, RELEASED_VALUE } from './queue/store/queue-entry-codec.ts'
export type { InboxRanges } from './ranges.ts'
export { restoreDeclaration, storedDeclaration } from './reconcile/declared.ts'
export { deleteSubscription, groupRoute } from './reconcile/routes.ts'
export { CLEAN_SESSIONS, type Identity, RepeatFilter, type SentStates } from './repeat-filter.ts'
export { InboxServer } from './server.ts'
export type { ExpiryLifter } from './sessions/expiry-lifter.ts'
export { COMMAND_OPTIONS as OWNERSHIP_OPTIONS, FREE_MS, LEASE_WAIT_MS } from './sessions/session-ownership.ts'
export { NO_CONNECTION } from './sessions/store/session-record.ts'
export { type InboxCoprocessor, inboxCoprocessor } from './store/coprocessor.ts'
export { groupInbox, inboxStart, isSessionName, ownerNameOf } from './store/schema.ts'
export { WILL_HANDOVER_MS } from './wills/orphaned-wills.ts'
export { FIRING_MS } from './wills/store/will.ts'
export { WILL_WAIT_MS } from './wills/will-attempts.ts'

const NO_DIVISION: DivisionPolicy = { copysets: () => 1, busyLoad: () => 0, partitionsMax: () => 1 }

export interface InboxOptions extends Omit<InboxStoreClientOptions, 'ranges' | 'observer' | 'leases' | 'mayDivide'> {
  /**
   * Opens this node's replicas of the ranges that store persistent sessions. Before returning, it must pass each opened
   * range to `observer`.
   */
  serve: (
    coprocessor: InboxCoprocessor,
    observer: RangeObserver<Effect>,
    serving: { commandBytes: (command: Command) => number; watch: WatchReplicas },
  ) => InboxRanges
  incarnations: Incarnations
  scheduler: Scheduler
  /** The cluster functions through which this node obtains its leases, the time-limited rights to serve sessions. */
  leases: LeasePorts
  /** When a busy group's queue is divided. By default, none is. */
  division?: DivisionPolicy
  /** Whether a tenant's queues are monitored. By default, all are. */
  isActive?: (tenant: string) => boolean
  /** Delays a step of a background scan while more urgent work needs the time. By default, none is delayed. */
  beforeScanStep?: (proceed: () => void) => void
}

/**
 * Creates one node's `inbox` service, which stores persistent sessions: its ranges, the readers that deliver queued
 * messages, and its client.
 */
export function createInbox(options: InboxOptions): Inbox & {
  readonly stored: InboxUsageByTenant
  readonly repeats: RepeatFilter
  readonly declared: DeclaredQueues
  readonly exporter: InboxExporter
  readonly restorer: InboxRestorer
  readonly expiryLifter: ExpiryLifter
  readonly filling: FillingQueues
  readonly queues: QueueClient
  readonly deadLetters: DeadLetterClient
  readonly queueMetrics: QueueMetrics
  readonly divider: GroupDivider
  readonly tenantInboxes: TenantInboxes
  readonly sizes: LocalQueueSizes
  /** True while the usage of a replica that has just opened is incomplete. */
  isCounting(): boolean
} {
  const { clock, defer, log, node, incarnations, leases: ports } = options
  const { scheduler, beforeScanStep = (proceed) => proceed() } = options
  const scheduleScan = (resume: () => void) => beforeScanStep(() => scheduler.add('background', { tenant: '', resume }))
  const observer = new InboxObserver(log, scheduleScan, clock)
  const leases = new NodeLeases({
    node,
    incarnations,
    clock,
    defer,
    log,
    ports,
    scheduler: options.scheduler,
    nodeGone: (gone, incarnation) => client.nodeGone(gone, incarnation),
  })
  loadExtensions()
  if (options.isActive) observer.backlogs.isActive = options.isActive
  observer.backlogs.ceilings = options.ceilings
  const listing = withBacklogQueries(withFillingQuery(inboxCoprocessor, observer.backlogs), observer, scheduleScan)
  const sweeping = withIndexedSweep(listing, observer)
  const pending = {
    wills: () => observer.wills.running.size - observer.heldWills,
    routeRemovals: () => observer.routeRemovals,
  }
  const coprocessor = withPacedTimers(sweeping, pending, clock)
  const watch = withUsageHandover(
    withOrphanedWills(leases.leaders.watch, clock, observer.wills.newLeaders),
    observer.stored,
    clock,
  )
  const ranges = options.serve(coprocessor, observer, { commandBytes: commandBytesOf(), watch })
  const { division: policy = NO_DIVISION } = options
  const led = () => observer.readers(options.others.led())
  const divider = new GroupDivider({ ranges, clock, log, led, policy })
  observer.groupChanged = (name) => divider.watch(name)
  const endedGroups = new EndedGroups(clock, log, options.isActive)
  observer.groupAbandoned = (key, count) => endedGroups.record(key, count)
  const endedSessions = new EndedSessionLog(clock, log)
  observer.backlogEnded = (session) => endedSessions.record(session)
  const mayDivide = () => policy.copysets() > 1
  const client: InboxStoreClient = createStoreClient({ ...options, ranges, observer, leases, mayDivide })
  const close = client.close.bind(client)
  leases.holder.renew = (incarnation) => client.renewed(incarnation)
  return Object.assign(client, {
    exporter: new InboxExporter(ranges),
    expiryLifter: new ExpiryLifter(ranges),
    restorer: new InboxRestorer(ranges),
    filling: new FillingQueues(ranges, clock),
    deadLetters: new DeadLetterClient(ranges, options, clock, options.ceilings),
    queues: new QueueClient(ranges, options),
    queueMetrics: new QueueMetrics(observer.backlogs, led, clock, { divider, endedGroups }),
    divider,
    sizes: observer.sizes,
    isCounting: () => observer.isScanning,
    tenantInboxes: new TenantInboxes(ranges, observer),
    close: () => {
      divider.stop()
      return close()
    },
  })
}
export { PURGE_MARK_PATTERN, purgeMarkOf } from './backlog/purge-mark.ts'
export { owedRetainedOf, servingBoth } from './sessions/store/owed-retained.ts'
