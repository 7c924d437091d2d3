import type { Reader } from '../../kv/range/coprocessor.ts'
import { under } from '../../kv/range/reconcile.ts'
import { orderingKeyIn } from '../groups/store/group-entries.ts'
import {
  type GroupMember,
  type SharedGroupRecord,
  unclaimedBacklog,
  WHOLE_SHARE,
} from '../groups/store/group-record.ts'
import { newDivision } from '../partitions/store/group-division.ts'
import {
  childrenOf,
  firstDepth,
  PARTITIONS_MAX,
  partitionIn,
  partitionInbox,
  rootInbox,
} from '../partitions/store/partitions.ts'
import { hasEntry, storedEntries } from '../queue/store/entry-pack.ts'
import type { QueueState } from '../queue/store/queue-record.ts'
import { FIRST_WINDOW } from '../sessions/store/session.ts'
import { SESSION_RECORD } from '../sessions/store/session-record.ts'
import { readRecord } from '../store/records.ts'
import {
  inboxStart,
  ownerNameOf,
  PART_ENTRY,
  PART_RETURNED,
  parseStart,
  partStart,
  sequenceKey,
} from '../store/schema.ts'
import { groupTimers } from '../timers/store/timers.ts'
import type { Inbox } from './records.ts'
import { storedIncarnation, storedSubscriptions } from './routes.ts'

const OFFLINE = { connection: '', node: '', nodeIncarnation: 0 }

/**
 * Reconciles a shared subscription's members and counts with its queue. An entry whose assignment is lost is assigned again.
 * @param hasLoss whether the queue has lost entries or its state
 */
export function reconcileGroup(inbox: Inbox, hasLoss: boolean): void {
  const { pass, records, queue } = inbox
  pass.check(inbox.keyOf('group'), () => {
    pass.expect(records.session === null, "A shared subscription's queue has a record that only a session may have")
    pass.expect(
      records.group === null ? queue === null : records.queue !== null,
      'A shared subscription has only one of its two records: the group record and the queue state',
    )
    if (queue === null) return inbox.correct('group', null)
    // Rebuilding the members reads all sessions of the tenant, which a dry run need not wait for.
    if (records.group === null && pass.scope.mode === 'check') return
    const group = records.group ?? rebuildGroup(pass.scope.reader, inbox.start, queue)
    const placed = countPlacements(inbox, queue, group, hasLoss || records.group === null)
    const { handover } = group
    for (const { dueMs, number } of groupTimers(inbox.start, group)) inbox.expectTimer('handover', dueMs, number)
    if (!pass.isViolated) return
    if (handover !== undefined) handover.needsReview = handover.needsPlacement = true
    const prefixOf = (part: number) => partStart(inbox.start, queue.incarnation, part)
    for (const sequence of placed) queue.window = Math.max(queue.window, sequence)
    const handedOut = storedEntries(pass.scope.reader, prefixOf(PART_ENTRY), queue.head, queue.window)
    for (const { sequence, value } of handedOut) {
      if (placed.has(sequence)) continue
      pass.set(sequenceKey(prefixOf(PART_RETURNED), sequence), Buffer.from(orderingKeyIn(group, value)))
      group.returned++
    }
    inbox.correct('group', group)
    inbox.correct('queue', queue)
  })
}

/** Corrects the counts in `group`, and returns the sequence numbers of the entries that are assigned or returned. */
function countPlacements(
  { pass, start, parts }: Inbox,
  queue: QueueState,
  group: SharedGroupRecord,
  hasLoss: boolean,
): Set<number> {
  const entries = partStart(start, queue.incarnation, PART_ENTRY)
  const unclaimed = group.unclaimed ?? unclaimedBacklog(0, 0)
  const found = new Map(
    [...group.members, unclaimed].map(({ inbox }) => [inbox as string, { assigned: 0, waiting: 0 }]),
  )
  const placed = new Set<number>()
  let returned = 0
  for (const { key, member, isReturned, sequences } of parts.placements) {
    const counts = found.get(member)
    const isValid = isReturned
      ? pass.expect(
          !hasLoss || ((member === '' || counts !== undefined) && hasEntry(pass.scope.reader, entries, sequences[0]!)),
          'A message that awaits redelivery is lost, or its member is',
        )
      : pass.expect(
          counts !== undefined,
          `Session "${member}" has messages assigned by a shared subscription, but is not a member of it`,
        )
    if (!isValid) {
      pass.set(key, null)
      continue
    }
    for (const sequence of sequences) placed.add(sequence)
    if (isReturned) returned++
    if (counts !== undefined) counts[isReturned ? 'waiting' : 'assigned'] += sequences.length
  }
  pass.expect(
    group.returned === returned,
    `The shared subscription counts ${group.returned} messages awaiting redelivery, but ${returned} are stored`,
  )
  group.returned = returned
  unclaimed.waiting = found.get(unclaimed.inbox)!.waiting
  if (unclaimed.waiting > 0) group.unclaimed = unclaimed
  for (const member of group.members) {
    const counts = found.get(member.inbox)!
    pass.expect(
      member.assigned === counts.assigned,
      `Member "${member.inbox}" counts ${member.assigned} entries, but ${counts.assigned} are stored`,
    )
    Object.assign(member, counts)
  }
  return placed
}

/** A partition's depth follows from the children that it has. The next member's connection sets the real limits. */
function rebuildGroup(reader: Reader, start: Buffer, queue: QueueState): SharedGroupRecord {
  const group: SharedGroupRecord = { members: subscribersOf(reader, start), turn: 0, returned: 0 }
  if (queue.hasJobRules) group.extension = {}
  const { tenant, inbox } = parseStart(start)
  const partition = partitionIn(inbox)
  const exists = (child: number) =>
    storedIncarnation(reader, inboxStart(tenant, partitionInbox(rootInbox(inbox), child))) !== null
  const depth = firstDepth(childrenOf(partition, Math.log2(PARTITIONS_MAX)).findLast(exists) ?? partition)
  const depths = { plannedDepth: depth, depth, readableDepth: depth }
  if (depth > 0) group.division = { ...newDivision(partition, queue.limits), ...depths, share: WHOLE_SHARE }
  return group
}

/** Returns the persistent sessions that subscribe to the group. Those that are connected keep receiving. */
function subscribersOf(reader: Reader, start: Buffer): GroupMember[] {
  const { tenant, inbox: name } = parseStart(start)
  const members: GroupMember[] = []
  storedSubscriptions(reader, under(Buffer.from(`${tenant}\0`)), ({ inbox }, incarnation, { filter, options }) => {
    if (filter !== ownerNameOf(name)) return
    const session = readRecord(reader, inboxStart(tenant, inbox), SESSION_RECORD)
    const { connection, node, nodeIncarnation } = session?.attached ? session : OFFLINE
    const counts = { attachment: 0, credit: FIRST_WINDOW, assigned: 0, waiting: 0, waitsFrom: 0 }
    members.push({ inbox, incarnation, options, connection, node, nodeIncarnation, ...counts })
  })
  return members
}
