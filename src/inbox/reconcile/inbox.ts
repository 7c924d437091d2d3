import { compareBytes, equalKeys, FIRST_KEY, within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { demand, type Pass, under } from '../../kv/range/reconcile.ts'
import { decodeNode } from '../fencing/store/fencing.ts'
import { partitionIn } from '../partitions/store/partitions.ts'
import { newQueueState, type QueueState, REVOKED, storedBytes, storedMessages } from '../queue/store/queue-record.ts'
import {
  isGroupStart,
  KIND_INDEX,
  nameOf,
  nodesStart,
  parseStart,
  readTimer,
  startOf,
  timerHeadKey,
  timersStart,
} from '../store/schema.ts'
import { decodeHead } from '../timers/store/timer-head.ts'
import { reconcileGroup } from './group.ts'
import { Inbox } from './records.ts'
import { routedIncarnation } from './routes.ts'
import { reconcileClient, reportCount, UNKNOWN_LIMITS } from './session.ts'

/** The capacity of a rebuilt queue beyond its content. The next connection sets the real limits. */
const SPARE = { messages: 100_000, bytes: 64 * 1024 * 1024 }

/**
 * Reconciles the sessions, shared subscriptions and connector queues: every record must decode, the counters must match
 * the queues and subscriptions, and every deadline must have a timer.
 */
export function reconcileInboxes(pass: Pass): void {
  for (const range of pass.scope.ranges.filter((each) => pass.affects(each))) {
    // The timer index covers the inboxes below this key, or all of them if it is null.
    let covered: Uint8Array | null = FIRST_KEY
    pass.check(timerHeadKey(range.start), () => {
      const head = pass.scope.reader.get(timerHeadKey(range.start))
      if (head !== undefined) covered = decodeHead(head).covered
    })
    const prefixOf = (key: Uint8Array) => startOf(key) ?? key.subarray(0, 1)
    pass.visitGroups(range, prefixOf, (start) => {
      let inbox: Inbox | null = null
      const isInbox = startOf(start) !== null
      return {
        visit(key, value) {
          if (key[isInbox ? start.length : 0] === KIND_INDEX) return checkIndex(pass, range, key, value)
          demand(isInbox, 'The storage key names no session or shared subscription')
          inbox ??= new Inbox(pass, range, start, covered === null || compareBytes(start, covered) < 0)
          inbox.add(key, value)
        },
        finish: () => inbox && reconcileInbox(inbox),
      }
    })
  }
}

/** A timer that is no longer needed is no violation, because it has no effect when it fires. */
function checkIndex(pass: Pass, { start }: Bounds, key: Buffer, value: Uint8Array): void {
  if (equalKeys(key, timerHeadKey(start))) return
  const [nodes, timers] = [nodesStart(start), timersStart(start)]
  if (within(key, under(nodes))) {
    demand(key.length > nodes.length, 'A node record has no node id')
    decodeNode(value)
  } else if (within(key, under(timers))) {
    parseStart(readTimer(key, timers).start)
    demand(value.length === 0, 'A session timer key has a value, but must be empty')
  } else {
    pass.expect(false, "A key of the session timer index does not begin with its range's start key")
    // Ranges whose descriptors were lost together have become one, which keeps only its first index.
    pass.set(key, null)
  }
}

function reconcileInbox(inbox: Inbox): void {
  const { pass, start, records } = inbox
  const { session, queue } = records
  const hasLoss = pass.check(inbox.keyOf('queue'), () => {
    const latest = Math.max(session?.incarnation ?? -1, queue?.incarnation ?? -1, ...inbox.incarnations.keys())
    const incarnation = latest >= 0 ? latest : routedIncarnation(inbox)
    if (incarnation !== null) reconcileQueue(inbox, incarnation)
  })
  pass.check(inbox.keyOf('restoreMark'), () => {
    pass.expect(records.restoreMark === null || queue !== null, 'A restore mark is stored without a queue')
    if (inbox.queue === null) inbox.correct('restoreMark', null)
  })
  if (isGroupStart(start)) reconcileGroup(inbox, hasLoss)
  reconcileClient(inbox)
  count(inbox)
}

/** Makes the queue state describe the entries of the latest incarnation. Those of earlier ones are left alone. */
function reconcileQueue(inbox: Inbox, incarnation: number): void {
  const { pass, records } = inbox
  const key = inbox.keyOf('queue')
  const stray = [...inbox.incarnations.keys()].find((each) => each !== records.queue?.incarnation)
  pass.expect(
    stray === undefined,
    `Keys remain from incarnation ${stray} of the session or shared subscription, which has ended`,
  )
  inbox.parts = inbox.incarnations.get(incarnation) ?? inbox.parts
  const { counts, lowest, highest, later } = inbox.parts
  const stored = records.queue?.incarnation === incarnation ? records.queue : null
  const queue = stored ?? rebuildQueue(inbox, incarnation)
  pass.expect(
    highest === 0 || queue.head <= lowest,
    `The message queue begins at sequence number ${queue.head}, but holds message ${lowest}`,
  )
  for (const name of ['messages', 'bytes', 'publishers', 'deadLetters', 'deadLetterBytes'] as const) {
    pass.expect(
      (queue[name] ?? 0) === counts[name],
      `The queue state counts ${queue[name] ?? 0} ${name}, but ${counts[name]} are stored`,
    )
  }
  pass.expect(
    queue.tail >= highest,
    `The message queue ends at sequence number ${queue.tail}, but holds message ${highest}`,
  )
  // Entries after the tail show that the state is outdated.
  const positions = queue.tail < highest && { tail: highest, window: queue.head - 1, sentUpTo: queue.head - 1 }
  inbox.queue = { ...queue, ...counts, ...positions }
  inbox.queue.tail = Math.max(inbox.queue.tail, inbox.parts.highestDeadLetter)
  inbox.correct('queue', inbox.queue)
  if (stored !== null) reportCount(pass, key, 'queued messages', stored.messages, counts.messages - later)
  if (stored?.deadLetters) reportCount(pass, key, 'dead letters', stored.deadLetters, counts.deadLetters)
  if (stored === null || later > 0 || (isGroupStart(inbox.start) && records.group === null)) {
    pass.report.loss?.(
      'rebuilt',
      key,
      (owner) => `the delivery state of ${owner}, with the ${counts.messages} messages that were found`,
    )
  }
}

function rebuildQueue({ pass, records, parts: { counts, lowest, highest } }: Inbox, incarnation: number): QueueState {
  // A connected client's feed would ignore sequence numbers that it has passed, and the time exceeds all of them.
  const tail = highest || pass.scope.nowMs
  const head = lowest || tail + 1
  const spare = { messagesMax: storedMessages(counts) + SPARE.messages, bytesMax: storedBytes(counts) + SPARE.bytes }
  const limits = pass.scope.mode === 'salvage' ? UNKNOWN_LIMITS : { ...UNKNOWN_LIMITS, ...spare }
  // A will has no due time while its client is connected.
  const attached = records.session?.attached ?? records.will?.dueMs === 0
  const positions = { head, tail, window: head - 1, sentUpTo: head - 1, trim: attached ? REVOKED : 0 }
  return { ...newQueueState(incarnation, limits), ...counts, ...positions, attached }
}

function count({ pass: { report }, start, owner: { tenant }, records, parts }: Inbox): void {
  if (records.connector !== null) {
    if (records.queue !== null) report.count?.(tenant, 'connectorQueues')
    return report.count?.(tenant, 'connectorQueued', parts.counts.messages)
  }
  if (records.group !== null && partitionIn(nameOf(start)) === 0) report.count?.(tenant, 'groups')
  // A session that ends with its connection is stored only for its will, and is not a persistent session.
  if (records.session !== null && records.session.expirySeconds > 0) {
    report.count?.(tenant, 'sessions')
    if (records.session.attached) report.count?.(tenant, 'attached')
  }
  if (records.will !== null) report.count?.(tenant, 'wills')
  report.count?.(tenant, 'subscriptions', parts.subscriptions.length)
  report.count?.(tenant, 'queued', storedMessages(parts.counts))
  report.count?.(tenant, 'queuedBytes', storedBytes(parts.counts))
}
