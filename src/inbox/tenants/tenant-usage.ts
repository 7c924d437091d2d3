import { SortedMap } from '../../base/collections/sorted-map.ts'
import { isConnectorInbox } from '../../domain/connector-inbox.ts'
import type { TenantId } from '../../domain/ids.ts'
import { OTHER_TENANTS } from '../../events/index.ts'
import type { Cursor } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import type { RangeBytes } from '../../tenant/usage/range-bytes.ts'
import { UsageView } from '../../tenant/usage/usage-view.ts'
import type { BacklogIndex } from '../backlog/backlog-index.ts'
import type { ExpiringQueues } from '../backlog/expiring-queues.ts'
import type { LocalQueueSizes } from '../backlog/local-sizes.ts'
import type { InboxUsage, InboxUsageByTenant } from '../contract.ts'
import type { HolderIndex } from '../fencing/holder-index.ts'
import { groupHolders, sessionHolders } from '../fencing/store/holders.ts'
import { decodeGroup } from '../groups/store/group-record.ts'
import { partitionIn } from '../partitions/store/partitions.ts'
import { decodeQueueState, storedBytes, storedMessages } from '../queue/store/queue-record.ts'
import { countSession, decodeSession } from '../sessions/store/session-record.ts'
import { inboxCursor, skipInbox } from '../store/scan.ts'
import {
  GROUP_MARK,
  isTransientMember,
  KIND_GROUP,
  KIND_INDEX,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  nameOf,
  parseStart,
  rangeMetadataEnd,
  startOf,
  withKind,
} from '../store/schema.ts'

export function emptyInboxUsage(): InboxUsage {
  return { sessions: 0, attached: 0, messages: 0, bytes: 0, subscriptions: 0, members: 0 }
}

function add(sum: InboxUsage, stored: InboxUsage, sign: 1 | -1 = 1): void {
  sum.sessions += sign * stored.sessions
  sum.attached += sign * stored.attached
  sum.messages += sign * stored.messages
  sum.bytes += sign * stored.bytes
  sum.subscriptions += sign * stored.subscriptions
  sum.members += sign * stored.members
}

function isNothing({ sessions, attached, messages, bytes, subscriptions, members }: InboxUsage): boolean {
  return !(sessions || attached || messages || bytes || subscriptions || members)
}

/** The usage of one range, by tenant. Tenants without usage are omitted. */
class RangeStored extends SortedMap<TenantId, InboxUsage> {
  readonly total = emptyInboxUsage()
}

/**
 * Tracks each tenant's sessions, queued messages and subscriptions in the session store's ranges that are open on this
 * node.
 */
export class InboxUsageTracker implements InboxUsageByTenant {
  readonly bytes: RangeBytes = {
    bytesIn: (range, tenant) => this.#ranges.get(range)?.get(tenant)?.bytes ?? 0,
    tenantsIn: (range) => this.#ranges.get(range)?.keys() ?? [],
    onChange: () => {},
  }
  readonly #ranges = new Map<string, RangeStored>()
  /**
   * The tenants whose counters (stored sessions, queued messages, subscriptions) have changed since the last call of
   * {@link changes}.
   */
  #changed = new Set<TenantId>()
  #lastRanges: ReadonlySet<string> = new Set()
  readonly #electing = new Set<string>()
  #listener: (isUrgent: boolean) => void = () => {}

  watch(listener: (isUrgent: boolean) => void): void {
    this.#listener = listener
  }

  /** While a range is electing a leader, it stays counted here if it was before. */
  setElecting(range: string, isElecting: boolean): void {
    if (isElecting) this.#electing.add(range)
    else this.#electing.delete(range)
    this.#listener(true)
  }

  /** Starts tracking the per-tenant usage of a range, with all counters at zero. */
  open(range: string): void {
    this.close(range)
    this.#ranges.set(range, new RangeStored())
  }

  close(range: string): void {
    this.#touchAll(range)
    this.#ranges.delete(range)
  }

  add(range: string, tenant: TenantId, stored: InboxUsage, sign: 1 | -1 = 1): void {
    const tenants = this.#ranges.get(range)
    if (tenants === undefined) return
    let sum = tenants.get(tenant)
    if (sum === undefined) tenants.set(tenant, (sum = emptyInboxUsage()))
    add(sum, stored, sign)
    if (stored.bytes !== 0) this.bytes.onChange(range, tenant)
    add(tenants.total, stored, sign)
    if (isNothing(sum)) tenants.delete(tenant)
    this.#listener(stored.sessions !== 0 || stored.subscriptions !== 0 || stored.members !== 0)
    this.#changed.add(tenant)
  }

  /** Adds the per-tenant usage counters of range `right` to those of range `left`, after the two ranges have merged. */
  join(left: string, right: string): void {
    for (const [tenant, stored] of this.#ranges.get(right) ?? []) this.add(left, tenant, stored)
    this.close(right)
  }

  /**
   * Returns the session store usage (sessions, queued messages, subscriptions), summed over all tenants.
   * @param ranges the ranges to count; default: all
   */
  sum(ranges?: ReadonlySet<string>): InboxUsage {
    const sum = emptyInboxUsage()
    for (const [range, tenants] of this.#ranges) {
      if (ranges?.has(range) ?? true) add(sum, tenants.total)
    }
    return sum
  }

  named(tenantsMax: number, ranges?: ReadonlySet<string>): ReadonlyMap<string, InboxUsage> {
    const named = new Map<string, InboxUsage>()
    for (const [range, tenants] of this.#ranges) {
      if (ranges !== undefined && !ranges.has(range)) continue
      for (const [tenant, stored] of tenants) {
        const name = named.has(tenant) || named.size < tenantsMax ? tenant : OTHER_TENANTS
        const sum = named.getOrInsertComputed(name, () => emptyInboxUsage())
        add(sum, stored)
      }
    }
    return named
  }

  view(ranges?: ReadonlySet<string>): UsageView<InboxUsage> {
    const counted = [...this.#ranges].filter(([range]) => ranges?.has(range) ?? true)
    return new UsageView(counted.map(([, tenants]) => ({ total: tenants.total, tenants })))
  }

  of(tenant: TenantId): InboxUsage {
    const sum = emptyInboxUsage()
    for (const range of this.#lastRanges) {
      const stored = this.#ranges.get(range)?.get(tenant)
      if (stored !== undefined) add(sum, stored)
    }
    return sum
  }

  changes(ranges: Iterable<string>): ReadonlySet<TenantId> {
    const before = this.#lastRanges
    this.#lastRanges = new Set([...ranges, ...[...this.#electing].filter((range) => before.has(range))])
    for (const range of before) if (!this.#lastRanges.has(range)) this.#touchAll(range)
    for (const range of this.#lastRanges) if (!before.has(range)) this.#touchAll(range)
    const changed = this.#changed
    this.#changed = new Set()
    return changed
  }

  #touchAll(range: string): void {
    for (const tenant of this.#ranges.get(range)?.keys() ?? []) this.#changed.add(tenant)
  }
}

/** The sessions that one step of a scan reads, in about 1 ms. */
export const SCAN_STEP = 64

/** Queues the next step of a scan as background work. */
export type ScheduleScan = (step: () => void) => void

/**
 * Counts each tenant's sessions and queued messages in a newly opened range, in background steps so that startup does
 * not wait. The scan reads a snapshot, and later changes are added as they are applied. Individual queue entries are
 * not read. The same pass fills the indexes of holders, backlogs and expiring queues.
 */
export class InboxUsageScan {
  readonly #holders: HolderIndex
  readonly #backlogs: BacklogIndex
  readonly #sizes: LocalQueueSizes
  readonly #expiring: ExpiringQueues
  readonly #groups: Set<string>
  readonly #cursor: Cursor
  readonly #usage: InboxUsageTracker
  readonly #schedule: ScheduleScan
  /**
   * This scan counts the stored sessions of each tenant, and adds the results to the totals of the range with this id.
   * Null if that range has been closed.
   */
  #range: string | null
  /**
   * The id of the range from which the scanned range was just split off, or null. The sessions counted here are
   * subtracted from that range's per-tenant totals, which still include them.
   */
  #from: string | null
  #more: boolean
  #ended = false

  constructor(
    reader: Reader,
    {
      tracker,
      holders,
      backlogs,
      sizes,
      expiring,
      groups,
      range,
      from,
    }: {
      tracker: InboxUsageTracker
      holders: HolderIndex
      backlogs: BacklogIndex
      sizes: LocalQueueSizes
      expiring: ExpiringQueues
      groups: Set<string>
      range: string
      from: string | null
    },
    schedule: ScheduleScan,
  ) {
    this.#usage = tracker
    this.#holders = holders
    this.#backlogs = backlogs
    this.#sizes = sizes
    this.#expiring = expiring
    this.#groups = groups
    this.#range = range
    this.#from = from
    this.#schedule = schedule
    this.#cursor = inboxCursor(reader, {})
    this.#more = this.#cursor.next()
    this.#slice()
  }

  get ended(): boolean {
    return this.#ended
  }

  /**
   * Called when `range` is merged away or closed while its sessions are being counted for the tenants' quotas.
   * @param to the range that absorbed `range` and now receives its counts; null if `range` was closed
   */
  moved(range: string, to: string | null): void {
    if (this.#range === range) this.#range = to
    if (this.#from === range) this.#from = to
    if (this.#range === this.#from) this.#end()
  }

  #end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#cursor.close()
  }

  #found(tenant: TenantId, stored: InboxUsage): void {
    if (this.#range !== null) this.#usage.add(this.#range, tenant, stored)
    if (this.#from !== null) this.#usage.add(this.#from, tenant, stored, -1)
  }

  #slice(): void {
    if (this.#ended) return
    for (let left = SCAN_STEP; this.#more && left > 0; left--) this.#countOne()
    if (this.#more) this.#schedule(() => this.#slice())
    else this.#end()
  }

  #countOne(): void {
    const cursor = this.#cursor
    const own = startOf(cursor.key)
    if (own === null) {
      this.#more = cursor.seek(rangeMetadataEnd(undefined)) // Skip the metadata keys at the start of the first range.
      return
    }
    const start = Buffer.from(own)
    const { length } = start
    // Only sessions are counted, so skip the index of timer deadlines. That index is stored just before the range's
    // first session, under the same key prefix.
    if (cursor.key[length] === KIND_INDEX) {
      this.#more = cursor.seek(withKind(start, KIND_SESSION))
      return
    }
    const { tenant, inbox } = parseStart(start)
    const stored = emptyInboxUsage()
    const isAt = (kind: number) => cursor.key[length] === kind && start.equals(cursor.key.subarray(0, length))
    // Read the session's counts from its first two keys, which hold the session record and the state of its queue.
    if (isAt(KIND_SESSION)) {
      const session = decodeSession(cursor.value)
      countSession(stored, session, 1)
      stored.subscriptions += session.filters
      if (session.attached) this.#holders.add(nameOf(start), sessionHolders(session))
      this.#more = cursor.next()
    }
    if (this.#more && isAt(KIND_QUEUE_STATE)) {
      const queue = decodeQueueState(cursor.value)
      stored.messages += storedMessages(queue)
      stored.bytes += storedBytes(queue)
      if (queue.upkeep?.expiry) this.#expiring.found(nameOf(start), queue)
      const isIndexed = queue.tail + queue.dropped > 0 || inbox.startsWith(GROUP_MARK)
      if (isConnectorInbox(inbox)) this.#sizes.foundConnector(nameOf(start), storedBytes(queue))
      else if (isIndexed) this.#backlogs.found(nameOf(start), queue)
    }
    if (this.#more && inbox.startsWith(GROUP_MARK) && cursor.seek(withKind(start, KIND_GROUP)) && isAt(KIND_GROUP)) {
      const group = decodeGroup(cursor.value)
      if (partitionIn(inbox) === 0)
        stored.members += group.members.filter((member) => !isTransientMember(member)).length
      this.#holders.add(nameOf(start), groupHolders(group))
      this.#groups.add(nameOf(start))
    }
    if (!isConnectorInbox(inbox)) this.#found(tenant, stored)
    this.#more = skipInbox(cursor, start)
  }
}
