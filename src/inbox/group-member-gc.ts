import type { Clock } from '../base/clock.ts'
import type { Scheduler } from '../base/scheduler.ts'
import { within } from '../kv/engine/bytes.ts'
import type { Bounds } from '../kv/engine/engine.ts'
import type { Reader } from '../kv/range/coprocessor.ts'
import type { GroupKey, InboxHead, InboxKey } from './contract.ts'
import type { InboxRanges } from './feed/types.ts'
import { groupsOf } from './observer.ts'
import type { InboxQueryResult } from './store/command.ts'
import { decodeGroup, type GroupMember, NO_MEMBER } from './store/group-record.ts'
import { partitionIn } from './store/partitions.ts'
import {
  GROUP_MARK,
  groupInbox,
  inboxEnd,
  inboxStart,
  isTransientMember,
  KIND_GROUP,
  nameOf,
  parseGroupInbox,
  parseStart,
  rangeMetadataEnd,
  startOf,
  withKind,
} from './store/schema.ts'

/**
 * Interval between scans of all shared subscriptions for members whose session has ended or has unsubscribed. A scan
 * costs one short read per member.
 */
const CHECK_MS = 5 * 60_000

/**
 * A range (shard) of the session store that this node leads. This node scans it for members of shared subscriptions
 * whose session has ended or has unsubscribed.
 */
export interface LedRange {
  bounds: Bounds
  reader: Reader
}

export interface GroupMemberGcOptions {
  clock: Clock
  scheduler: Scheduler
  ranges: InboxRanges
  led: () => readonly LedRange[]
  /** Called for each stale member of a shared subscription: one whose session has ended or has unsubscribed. */
  found: (session: InboxKey, incarnation: number, group: GroupKey) => Promise<void>
}

/**
 * Finds members of shared subscriptions whose session has ended or has unsubscribed.
 *
 * Normally the node that handles the session removes such a member immediately. That fails if the node crashes or
 * cannot reach the group's storage. Without this scan, the member would stay, and the messages kept for it would never
 * be delivered.
 */
export class GroupMemberGc {
  readonly #options: GroupMemberGcOptions
  #stop = () => {}
  #stopped = false

  constructor(options: GroupMemberGcOptions) {
    this.#options = options
  }

  start(): void {
    this.#stop = this.#options.clock.after(CHECK_MS, () => {
      // Ignore errors: a range may close during the scan.
      void this.#check()
        .catch(() => {})
        .finally(() => this.#stopped || this.start())
    })
  }

  stop(): void {
    this.#stopped = true
    this.#stop()
  }

  async #check(): Promise<void> {
    for (const { bounds, reader } of this.#options.led()) {
      for (let found = firstIn(reader, bounds); found !== null; ) {
        const { group, next } = found
        // The next periodic scan repeats a check that fails.
        if (group !== null) await this.#checkGroup(group, reader).catch(() => {})
        await this.#options.scheduler.turn('background', '')
        if (this.#stopped) return
        found = within(next, bounds) ? firstIn(reader, { ...bounds, start: next }) : null
      }
    }
  }

  async #checkGroup(start: Uint8Array, reader: Reader): Promise<void> {
    const stored = reader.get(withKind(start, KIND_GROUP))
    const group = parseGroupInbox(parseStart(start))
    if (stored === undefined || group === null) return
    const { members, declared, handover } = decodeGroup(stored)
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
    const root = inboxStart(group.tenant, groupInbox(group))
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
    const { subscriptions } = (await ranges.query(key, { type: 'filters', key })) as Extract<
      InboxQueryResult,
      { type: 'filters' }
    >
    return groupsOf(session, subscriptions).some((each) => groupInbox(each) === groupInbox(group))
  }
}

/**
 * Reads the first session or group within the bounds. Returns its key if it is a group, and the key to continue from. A
 * tenant's groups sort before its sessions, so the first session ends that tenant.
 */
function firstIn(reader: Reader, bounds: Bounds): { group: Buffer | null; next: Uint8Array } | null {
  const cursor = reader.cursor(bounds)
  try {
    if (!cursor.next()) return null
    const own = startOf(cursor.key)
    // The first range also holds metadata keys, which sort before all tenants.
    if (own === null) return { group: null, next: rangeMetadataEnd(undefined) }
    const start = Buffer.from(own)
    const { tenant, inbox } = parseStart(start)
    if (inbox.startsWith(GROUP_MARK)) return { group: start, next: inboxEnd(start) }
    return { group: null, next: Buffer.from(`${tenant}\x01`) }
  } finally {
    cursor.close()
  }
}
