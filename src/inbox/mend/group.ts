import { type Mend, under } from '../../kv/mend/mend.ts'
import { newDivision } from '../store/group-division.ts'
import { orderingKeyIn } from '../store/group-entries.ts'
import {
  decodeGroup,
  encodeGroup,
  type GroupMember,
  type SharedGroupRecord,
  WHOLE_SHARE,
} from '../store/group-record.ts'
import { childrenOf, firstDepth, PARTITIONS_MAX, partitionIn, partitionInbox, rootInbox } from '../store/partitions.ts'
import { readSession } from '../store/query.ts'
import type { QueueState } from '../store/records.ts'
import {
  inboxStart,
  KIND_GROUP,
  ownerNameOf,
  PART_ASSIGNED,
  PART_ENTRY,
  PART_RETURNED,
  parseStart,
  partStart,
  sequenceKey,
  sequenceOf,
  withKind,
} from '../store/schema.ts'
import { FIRST_WINDOW } from '../store/session.ts'
import { storedIncarnation } from './queue.ts'
import { storedSubscriptions } from './routes.ts'

const OFFLINE = { connection: '', node: '', nodeIncarnation: 0 }

/** Rebuilds a shared subscription's members and counts. An entry whose assignment is lost is assigned again. */
export function mendGroup(mend: Mend, start: Buffer, queue: QueueState): void {
  const prefixOf = (part: number) => partStart(start, queue.incarnation, part)
  const group = mend.read('inbox', withKind(start, KIND_GROUP), decodeGroup) ?? rebuildGroup(mend, start, queue)
  const members = new Map(
    group.members.map((member) => [member.inbox, Object.assign(member, { assigned: 0, waiting: 0 })]),
  )
  const placed = new Set<number>()
  group.returned = 0
  for (const part of [PART_ASSIGNED, PART_RETURNED]) {
    for (const { key } of mend.rows('inbox', under(prefixOf(part)))) {
      const sequence = sequenceOf(key)
      const name = Buffer.from(key.subarray(prefixOf(part).length, -9)).toString()
      const member = members.get(name)
      if (
        (name !== '' && member === undefined) ||
        !mend.reader('inbox').get(sequenceKey(prefixOf(PART_ENTRY), sequence))
      ) {
        mend.set('inbox', key, null)
        continue
      }
      placed.add(sequence)
      queue.window = Math.max(queue.window, sequence)
      if (part === PART_RETURNED) group.returned++
      if (member !== undefined) member[part === PART_RETURNED ? 'waiting' : 'assigned']++
    }
  }
  const handedOut = { start: prefixOf(PART_ENTRY), end: sequenceKey(prefixOf(PART_ENTRY), queue.window + 1) }
  for (const { key, value } of mend.rows('inbox', handedOut)) {
    if (placed.has(sequenceOf(key))) continue
    mend.set('inbox', sequenceKey(prefixOf(PART_RETURNED), sequenceOf(key)), Buffer.from(orderingKeyIn(group, value)))
    group.returned++
  }
  mend.set('inbox', withKind(start, KIND_GROUP), encodeGroup(group))
}

/** A partition's depth follows from the children that it has. The next member's connection sets the real limits. */
function rebuildGroup(mend: Mend, start: Buffer, queue: QueueState): SharedGroupRecord {
  const group: SharedGroupRecord = { members: subscribersOf(mend, start), turn: 0, returned: 0 }
  const { tenant, inbox } = parseStart(start)
  const partition = partitionIn(inbox)
  const exists = (child: number) =>
    storedIncarnation(mend, inboxStart(tenant, partitionInbox(rootInbox(inbox), child))) !== null
  const depth = firstDepth(childrenOf(partition, Math.log2(PARTITIONS_MAX)).findLast(exists) ?? partition)
  const depths = { plannedDepth: depth, depth, readableDepth: depth }
  if (depth > 0) group.division = { ...newDivision(partition, queue.limits), ...depths, share: WHOLE_SHARE }
  return group
}

/** Returns the persistent sessions that subscribe to the group. Those that are connected keep receiving. */
function subscribersOf(mend: Mend, start: Buffer): GroupMember[] {
  const { tenant, inbox: name } = parseStart(start)
  const members: GroupMember[] = []
  storedSubscriptions(mend, under(Buffer.from(`${tenant}\0`)), ({ inbox }, incarnation, { filter, options }) => {
    if (filter !== ownerNameOf(name)) return
    const session = readSession(mend.reader('inbox'), inboxStart(tenant, inbox))
    const { connection, node, nodeIncarnation } = session?.attached ? session : OFFLINE
    const counts = { attachment: 0, credit: FIRST_WINDOW, assigned: 0, waiting: 0, waitsFrom: 0 }
    members.push({ inbox, incarnation, options, connection, node, nodeIncarnation, ...counts })
  })
  return members
}
