import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import type { GroupKey, InboxHead, InboxKey } from '../contract.ts'
import { groupsOf } from '../observer.ts'
import { partitionIn } from '../partitions/store/partitions.ts'
import { type InboxRanges, queryAt } from '../ranges.ts'
import { readRecord } from '../store/records.ts'
import {
  groupInbox,
  inboxStart,
  isTransientMember,
  keyOf,
  nameOf,
  parseGroupInbox,
  parseStart,
} from '../store/schema.ts'
import { rootOf } from './declared-queues.ts'
import { isOnline } from './store/group-entries.ts'
import { GROUP_RECORD, type GroupMember, NO_MEMBER, type SharedGroupRecord } from './store/group-record.ts'

/**
 * Interval between scans of shared subscriptions for members whose session has ended or has unsubscribed. A scan
 * costs one short read per member.
 */
const CHECK_MS = 5 * 60_000

export interface GroupMemberGcOptions {
  clock: Clock
  scheduler: Scheduler
  ranges: InboxRanges
  /** The group partitions to check. A partition is added whenever it changes, and when its replica opens. */
  names: Set<string>
  replicas: () => readonly { bounds: Bounds; reader: Reader }[]
  led: () => readonly Bounds[]
  /** Called once per scan for each group that has unclaimed jobs and a connected member. */
  unclaimed: (group: GroupKey) => Promise<void>
  /** Called for each stale member of a shared subscription: one whose session has ended or has unsubscribed. */
  found: (session: InboxKey, incarnation: number, group: GroupKey) => Promise<void>
}

/**
 * Finds members of shared subscriptions whose session has ended or has unsubscribed.
 *
 * Normally the node that handles the session removes such a member immediately. That fails if the node crashes or
 * cannot reach the group's storage. Without this scan, the member would stay, and the messages kept for it would never
 * be delivered.
 *
 * The same scan reports unclaimed jobs. It visits a declared group without members only once after each change.
 */
export class GroupMemberGc {
  readonly #options: GroupMemberGcOptions
  readonly #scans: BackgroundTask

  constructor(options: GroupMemberGcOptions) {
    this.#options = options
    // Ignore errors: a range may close during the scan.
    this.#scans = new BackgroundTask(
      options.clock,
      () => this.#check().then(() => CHECK_MS),
      () => CHECK_MS,
    )
  }

  start(): void {
    this.#scans.wake(CHECK_MS)
  }

  stop(): void {
    this.#scans.stop()
  }

  async #check(): Promise<void> {
    const { names, scheduler, led, unclaimed } = this.#options
    const offered = new Set<string>()
    for (const name of [...names]) {
      await scheduler.turn('background', '')
      if (this.#scans.isStopped) return
      const start = keyOf(name)
      const group = parseGroupInbox(parseStart(start))
      const record = this.#read(start)
      if (group === null || record === null || (record.declared !== undefined && record.members.length === 0)) {
        names.delete(name)
        continue
      }
      if (!led().some((bounds) => within(start, bounds))) continue
      // The next periodic scan repeats a check that fails.
      await this.#checkMembers(start, group, record).catch(() => {})
      const root = nameOf(rootOf(group))
      if (!record.unclaimed?.waiting || !record.members.some(isOnline) || offered.has(root)) continue
      offered.add(root)
      await unclaimed(group)
    }
  }

  #read(start: Uint8Array): SharedGroupRecord | null {
    const replica = this.#options.replicas().find(({ bounds }) => within(start, bounds))
    return replica ? readRecord(replica.reader, start, GROUP_RECORD) : null
  }

  async #checkMembers(start: Uint8Array, group: GroupKey, record: SharedGroupRecord): Promise<void> {
    const { members, declared, handover } = record
    if (members.length === 0 && declared === undefined && !handover?.dueMs) await this.#endIfOrphaned(start, group)
    for (const member of members) {
      if (isTransientMember(member)) continue
      const session = { tenant: group.tenant, inbox: member.inbox as InboxKey['inbox'] }
      if (await this.#isMember(session, member, group)) continue
      const { inbox, incarnation } = member
      // The root may have ended, and with it the path to this partition.
      if (partitionIn(nameOf(start)) === 0) await this.#options.found(session, incarnation, group)
      else await this.#options.ranges.mutate(start, { type: 'leave', key: start, member: inbox, incarnation })
    }
  }

  async #endIfOrphaned(key: Uint8Array, group: GroupKey): Promise<void> {
    const { ranges } = this.#options
    const root = rootOf(group)
    // A root without members was created for a clean member whose node failed before it joined.
    if (partitionIn(nameOf(key)) > 0 && (await ranges.query(root, { type: 'queue', key: root })) !== null) return
    await ranges.mutate(key, { type: 'leave', key, member: NO_MEMBER, incarnation: null })
  }

  async #isMember(session: InboxKey, { incarnation, connection }: GroupMember, group: GroupKey): Promise<boolean> {
    const { ranges } = this.#options
    const key = inboxStart(session.tenant, session.inbox)
    const head = (await ranges.query(key, { type: 'head', key })) as InboxHead | null
    if (head === null || head.incarnation > incarnation) return false
    // Check whether this member of a shared subscription is still subscribed. If its current connection is consuming
    // from the group's queue, it certainly is. Otherwise look for the subscription in its stored session.
    if (head.connection !== null && head.connection === connection) return true
    const { subscriptions } = await queryAt(ranges, { type: 'filters', key })
    return groupsOf(session, subscriptions).some((each) => groupInbox(each) === groupInbox(group))
  }
}
