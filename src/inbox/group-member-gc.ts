import type { Clock } from '../base/clock.ts'
import type { Bounds } from '../kv/engine/engine.ts'
import type { Reader } from '../kv/range/coprocessor.ts'
import type { GroupKey, InboxHead, InboxKey } from './contract.ts'
import type { InboxRanges } from './feed/scheduler.ts'
import { groupsOf } from './observer.ts'
import type { Answer } from './store/command.ts'
import { decodeGroup, type GroupMember } from './store/group-record.ts'
import {
  GROUP_MARK,
  groupInbox,
  inboxEnd,
  inboxStart,
  isTransientMember,
  KIND_GROUP,
  ownEnd,
  parseGroupInbox,
  parseStart,
  startOf,
  withKind,
} from './store/schema.ts'

/** How often all groups are gone through: each time, one short read a member. */
const CHECK_MS = 5 * 60_000
/** Groups, or tenants without one, that are passed at a time: about 1 ms of reads. */
const SLICE = 64

/** A range that this node leads. */
export interface LedRange {
  bounds: Bounds
  reader: Reader
}

export interface LostMembersOptions {
  clock: Clock
  /** Runs a callback after what runs now. */
  defer: (callback: () => void) => void
  ranges: InboxRanges
  led: () => readonly LedRange[]
  /** The session has ended, or does not subscribe to the group any more, and the group has it still. */
  found: (session: InboxKey, incarnation: number, group: GroupKey) => Promise<void>
}

/**
 * Finds members of shared groups that are none any more. Who ends a session, and the client's node at UNSUBSCRIBE, takes them out
 * just after: where that one crashes, or does not reach the group, nobody else has heard of it, and what the group keeps for such
 * a member waits for ever.
 */
export class LostMembers {
  readonly #options: LostMembersOptions
  #stop = () => {}
  #stopped = false

  constructor(options: LostMembersOptions) {
    this.#options = options
  }

  start(): void {
    this.#stop = this.#options.clock.after(CHECK_MS, () => {
      // A range may be closed meanwhile.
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
      for (let rest: Bounds | null = bounds; rest !== null && !this.#stopped; ) {
        const { groups, next } = groupsIn(reader, rest)
        // What cannot be reached now is looked at the next time.
        for (const start of groups) await this.#checkGroup(start, reader).catch(() => {})
        rest = next === null ? null : { ...bounds, start: next }
        await new Promise<void>((resolve) => this.#options.defer(resolve))
      }
    }
  }

  async #checkGroup(start: Uint8Array, reader: Reader): Promise<void> {
    const stored = reader.get(withKind(start, KIND_GROUP))
    const group = parseGroupInbox(parseStart(start))
    if (stored === undefined || group === null) return
    for (const member of decodeGroup(stored).members) {
      if (isTransientMember(member)) continue
      const session = { tenant: group.tenant, inbox: member.inbox as InboxKey['inbox'] }
      if (!(await this.#isMember(session, member, group))) await this.#options.found(session, member.incarnation, group)
    }
  }

  async #isMember(session: InboxKey, { incarnation, connection }: GroupMember, group: GroupKey): Promise<boolean> {
    const { ranges } = this.#options
    const key = inboxStart(session.tenant, session.inbox)
    const head = (await ranges.query(key, { type: 'head', key })) as InboxHead | null
    if (head === null || head.incarnation > incarnation) return false
    // Who is there has the group open, and so subscribes to it. Of the others their list tells.
    if (head.connection !== null && head.connection === connection) return true
    const { subscriptions } = (await ranges.query(key, { type: 'filters', key })) as Extract<
      Answer,
      { type: 'filters' }
    >
    return groupsOf(session, subscriptions).some((each) => groupInbox(each) === groupInbox(group))
  }
}

/** The next ones, and where to go on. A tenant's groups stand before its sessions, which are passed. */
function groupsIn(reader: Reader, bounds: Bounds): { groups: Buffer[]; next: Buffer | null } {
  const groups: Buffer[] = []
  const cursor = reader.cursor(bounds)
  try {
    let more = cursor.next()
    for (let left = SLICE; more; left--) {
      const own = startOf(cursor.key)
      if (own === null) {
        more = cursor.seek(ownEnd(undefined)) // the first range's own records
        continue
      }
      const start = Buffer.from(own)
      if (left <= 0) return { groups, next: start }
      const { tenant, inbox } = parseStart(start)
      const isGroup = inbox.startsWith(GROUP_MARK)
      if (isGroup) groups.push(start)
      more = cursor.seek(isGroup ? inboxEnd(start) : Buffer.from(`${tenant}\x01`))
    }
  } finally {
    cursor.close()
  }
  return { groups, next: null }
}
