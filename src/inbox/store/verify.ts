import { asBuffer } from '../../base/binary.ts'
import { isValidTopicFilter, isValidTopicName } from '../../base/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { attempt, demand, type VerifyReport, visitRecords } from '../../kv/range/verify.ts'
import type { InboxKey, InboxSubscription } from '../contract.ts'
import { assignedIn } from './assignments.ts'
import { decodeNode } from './fencing.ts'
import { decodeGroup, type SharedGroupRecord } from './group-record.ts'
import { partitionIn } from './partitions.ts'
import { decodePresenceRecord, type PresenceRecord } from './presence-record.ts'
import { decodeEntry, isReleased } from './queue-entry-codec.ts'
import {
  type ConnectorRecord,
  decodeConnector,
  decodeMarks,
  decodeNumbers,
  decodeQueueState,
  decodeRestoreMark,
  decodeSession,
  decodeSubscription,
  decodeWill,
  type PublishNumbers,
  type QueueState,
  type Session,
  type StoredWill,
  sessionEndMs,
} from './records.ts'
import {
  isConnectorStart,
  KIND_CONNECTOR,
  KIND_FIRING,
  KIND_GROUP,
  KIND_INDEX,
  KIND_NUMBERS,
  KIND_PARTS,
  KIND_PRESENCE,
  KIND_QUEUE_STATE,
  KIND_RESTORE,
  KIND_SESSION,
  KIND_WILL,
  nameOf,
  nodesStart,
  PART_ASSIGNED,
  PART_ENTRY,
  PART_FILTER,
  PART_MARKS,
  PART_RETURNED,
  parseGroupInbox,
  parseStart,
  partStart,
  readTimer,
  readU64,
  sequenceKey,
  startOf,
  type Timer,
  timerHeadKey,
  timerKey,
  timersStart,
  withKind,
} from './schema.ts'
import { decodeHead } from './timer-head.ts'

/**
 * Checks that a session's stored subscription also exists in the routing table. It is not called for a subscription
 * that is still waiting to be added to that table.
 */
export type SubscriptionCheck = (
  key: InboxKey,
  incarnation: number,
  subscription: InboxSubscription,
  damage: (reason: string) => void,
) => void

/**
 * All records that offline verification has read for one persistent session or shared subscription. Missing records are
 * null.
 */
interface InboxRecords {
  start: Buffer
  session: Session | null
  connector: ConnectorRecord | null
  queue: QueueState | null
  will: StoredWill | null
  numbers: PublishNumbers | null
  presence: PresenceRecord | null
  group: SharedGroupRecord | null
  firing: { number: number; dueMs: number }[]
  entries: number
  entryBytes: number
  lowest: number
  highest: number
  subscriptions: InboxSubscription[]
  publishers: number
  /** Number of queued messages assigned to each member of the shared subscription. */
  assigned: Map<string, number>
  returned: number
  /**
   * The incarnation numbers found while checking the stored data of one session or shared subscription. A session that
   * is created again under the same name gets a new number.
   */
  incarnations: Set<number>
}

/**
 * Checks all stored sessions and shared subscriptions of a range: every record must decode, the stored counters must
 * match the queues and subscriptions, and every deadline must have a timer.
 */
export function verifyInbox(
  reader: Reader,
  boundary: Bounds,
  report: VerifyReport,
  checkSubscription: SubscriptionCheck = () => {},
): void {
  const verifier = new Verifier(reader, boundary, report, checkSubscription)
  visitRecords(reader, report, (key, value) => verifier.visit(asBuffer(key), value))
  verifier.finish()
}

class Verifier {
  readonly #reader: Reader
  readonly #boundary: Bounds
  readonly #report: VerifyReport
  readonly #checkSubscription: SubscriptionCheck
  /**
   * The range's index of session timers may still be under construction, in which case it covers only the sessions
   * below this key. Null if the index is complete, and undefined if the range has none.
   */
  #covered: Uint8Array | null | undefined
  #records: InboxRecords | null = null

  constructor(reader: Reader, boundary: Bounds, report: VerifyReport, checkSubscription: SubscriptionCheck) {
    this.#reader = reader
    this.#boundary = boundary
    this.#report = report
    this.#checkSubscription = checkSubscription
  }

  visit(key: Buffer, value: Uint8Array): void {
    const start = startOf(key)
    const rest = start === null ? key : key.subarray(start.length)
    if (rest[0] === KIND_INDEX) return this.#visitIndex(key, value)
    demand(start !== null, 'The storage key names no session or shared subscription')
    if (this.#records === null || compareBytes(this.#records.start, start) !== 0) {
      this.finish()
      parseStart(start)
      this.#records = newRecords(Buffer.from(start))
    }
    this.#visitRecord(this.#records, rest, value)
  }

  /**
   * Checks that the records of the current session or shared subscription are consistent, once the last one has been
   * read.
   */
  finish(): void {
    const records = this.#records
    this.#records = null
    if (records === null) return
    const { start } = records
    const owner = parseStart(start)
    const { tenant } = owner
    const isGroup = parseGroupInbox(owner) !== null
    attempt(withKind(start, KIND_QUEUE_STATE), this.#report, () => this.#checkQueue(records))
    if (isGroup) attempt(withKind(start, KIND_GROUP), this.#report, () => this.#checkGroup(records))
    else attempt(withKind(start, KIND_SESSION), this.#report, () => this.#checkSession(records, owner))
    attempt(withKind(start, KIND_NUMBERS), this.#report, () => this.#checkNumbers(records))
    attempt(withKind(start, KIND_CONNECTOR), this.#report, () => checkConnector(records))
    attempt(withKind(start, KIND_PRESENCE), this.#report, () => this.#checkPresence(records))
    this.#count(records, tenant)
  }

  #count(records: InboxRecords, tenant: string): void {
    const report = this.#report
    if (records.connector !== null) {
      if (records.queue !== null) report.count(tenant, 'connectorQueues')
      return report.count(tenant, 'connectorQueued', records.entries)
    }
    if (records.group !== null && partitionIn(nameOf(records.start)) === 0) report.count(tenant, 'groups')
    // A session that ends with its connection is stored only for its will, and is not a persistent session.
    if (records.session !== null && records.session.expirySeconds > 0) {
      report.count(tenant, 'sessions')
      if (records.session.attached) report.count(tenant, 'attached')
    }
    if (records.will !== null) report.count(tenant, 'wills')
    report.count(tenant, 'subscriptions', records.subscriptions.length)
    report.count(tenant, 'queued', records.entries)
    report.count(tenant, 'queuedBytes', records.entryBytes)
  }

  /**
   * Checks one index entry in the stored session data, such as a timer's due time. A timer that is no longer needed is
   * not corruption, because it has no effect when it fires.
   */
  #visitIndex(key: Buffer, value: Uint8Array): void {
    const { start } = this.#boundary
    if (compareBytes(key, timerHeadKey(start)) === 0) {
      this.#covered = decodeHead(value).covered
      return
    }
    const nodes = nodesStart(start)
    if (key.subarray(0, nodes.length).equals(nodes)) {
      demand(key.length > nodes.length, 'A node record has no node id')
      decodeNode(value)
      return
    }
    const prefix = timersStart(start)
    demand(
      key.subarray(0, prefix.length).equals(prefix),
      "A key of the session timer index does not begin with its range's start key",
    )
    const timer = readTimer(key, prefix)
    demand(value.length === 0, 'A session timer key has a value, but must be empty')
    parseStart(timer.start)
  }

  #visitRecord(records: InboxRecords, rest: Buffer, value: Uint8Array): void {
    switch (rest[0]) {
      case KIND_SESSION:
        records.session = decodeSession(value)
        return
      case KIND_QUEUE_STATE:
        records.queue = decodeQueueState(value)
        return
      case KIND_CONNECTOR:
        records.connector = decodeConnector(value)
        return
      case KIND_RESTORE:
        decodeRestoreMark(value)
        return demand(records.queue !== null, 'A restore mark is stored without a queue')
      case KIND_WILL:
        records.will = decodeWill(value)
        demand(isValidTopicName(records.will.message.topic), 'The topic of the will is not valid')
        return
      case KIND_NUMBERS:
        records.numbers = decodeNumbers(value)
        return
      case KIND_PRESENCE:
        records.presence = decodePresenceRecord(value)
        return
      case KIND_GROUP:
        records.group = decodeGroup(value)
        return
      case KIND_FIRING: {
        demand(rest.length === 9, 'The key of a pending will is malformed')
        const { dueMs, message } = decodeWill(value)
        records.firing.push({ number: readU64(rest, 1), dueMs })
        demand(isValidTopicName(message.topic), 'The topic of the will is not valid')
        return
      }
      case KIND_PARTS:
        return this.#visitPart(records, rest, value)
      default:
        demand(false, `Unknown record kind ${rest[0]}`)
    }
  }

  /**
   * Checks one stored record of a session. Its key ends in `0x10 | incarnation u64 | part | name`.
   * - `incarnation` distinguishes the session from earlier ones with the same client id.
   * - `part` is the kind of record, such as a queued message.
   * - `name` identifies the record within that kind.
   */
  #visitPart(records: InboxRecords, rest: Buffer, value: Uint8Array): void {
    demand(rest.length > 10, 'A storage key in the session store is truncated')
    records.incarnations.add(readU64(rest, 1))
    const name = rest.subarray(10)
    switch (rest[9]) {
      case PART_ENTRY: {
        demand(name.length === 8, 'The key of a queue entry is malformed')
        const sequence = readU64(name, 0)
        records.entries++
        records.entryBytes += value.length
        records.lowest = Math.min(records.lowest, sequence)
        records.highest = Math.max(records.highest, sequence)
        return checkEntry(sequence, value)
      }
      case PART_FILTER: {
        const filter = name.toString()
        records.subscriptions.push(decodeSubscription(filter, value))
        return demand(isValidTopicFilter(filter), `"${filter}" is not a valid topic filter`)
      }
      case PART_MARKS:
        records.publishers++
        decodeMarks(value)
        return
      case PART_ASSIGNED: {
        const member = name.toString('utf8', 0, name.indexOf(0))
        const assigned = assignedIn(readU64(name, name.length - 8), value)
        records.assigned.set(member, (records.assigned.get(member) ?? 0) + assigned.length)
        const entries = partStart(records.start, readU64(rest, 1), PART_ENTRY)
        return demand(
          assigned.every(({ sequence }) => this.#reader.get(sequenceKey(entries, sequence)) !== undefined),
          `Shared subscription member "${member}" is assigned a message that is not in the queue`,
        )
      }
      case PART_RETURNED:
        records.returned++
        return
      default:
        demand(false, `Unknown key part ${rest[9]}`)
    }
  }

  #checkQueue({ queue, entries, entryBytes, lowest, highest, publishers, incarnations }: InboxRecords): void {
    const stray = [...incarnations].filter((incarnation) => incarnation !== queue?.incarnation)
    demand(
      stray.length === 0,
      `Keys remain from incarnation ${stray[0]} of the session or shared subscription, which has ended`,
    )
    if (queue === null) return
    demand(queue.messages === entries, `The queue state counts ${queue.messages} messages, but ${entries} are stored`)
    demand(queue.bytes === entryBytes, `The queue state counts ${queue.bytes} bytes, but ${entryBytes} are stored`)
    demand(
      queue.publishers === publishers,
      `The queue state counts ${queue.publishers} publishers, but ${publishers} are stored`,
    )
    if (entries === 0) return
    demand(
      queue.head <= lowest,
      `The message queue begins at sequence number ${queue.head}, but holds message ${lowest}`,
    )
    demand(
      queue.tail >= highest,
      `The message queue ends at sequence number ${queue.tail}, but holds message ${highest}`,
    )
  }

  #checkSession({ start, session, queue, will, subscriptions, group }: InboxRecords, owner: InboxKey): void {
    demand(group === null, 'A persistent session has a record that only a shared subscription may have')
    demand(
      (session === null) === (queue === null),
      'A persistent session has only one of its two records: the session record and the queue state',
    )
    demand(will === null || session !== null, 'A will is stored without a session')
    if (session === null || queue === null) return
    demand(
      session.incarnation === queue.incarnation,
      'The session record and its queue state belong to different incarnations of the session',
    )
    demand(
      session.attached === queue.attached,
      'The session record and its queue state disagree on whether a client is connected',
    )
    const { filters, incarnation } = session
    demand(
      filters === subscriptions.length,
      `The session counts ${filters} filters, but ${subscriptions.length} are stored`,
    )
    this.#demandTimer({ dueMs: sessionEndMs(session), kind: 'expiry', number: 0, start })
    demand(
      will === null || will.dueMs > 0 !== session.attached,
      'A will must have a due time if and only if its session is detached',
    )
    if (will !== null && will.dueMs > 0) this.#demandTimer({ dueMs: will.dueMs, kind: 'will', number: 0, start })
    for (const subscription of subscriptions) {
      if (subscription.pending || subscription.position !== undefined) continue
      const key = partStart(start, incarnation, PART_FILTER)
      const damage = (reason: string) =>
        this.#report.damage(Buffer.concat([key, Buffer.from(subscription.filter)]), reason)
      this.#checkSubscription(owner, incarnation, subscription, damage)
    }
  }

  #checkGroup({ session, queue, group, assigned, returned }: InboxRecords): void {
    demand(session === null, "A shared subscription's queue has a record that only a session may have")
    demand(
      (group === null) === (queue === null),
      'A shared subscription has only one of its two records: the group record and the queue state',
    )
    if (group === null) return
    demand(
      group.returned === returned,
      `The shared subscription counts ${group.returned} messages awaiting redelivery, but ${returned} are stored`,
    )
    for (const { inbox, assigned: counted } of group.members) {
      const found = assigned.get(inbox) ?? 0
      demand(counted === found, `Member "${inbox}" counts ${counted} entries, but ${found} are stored`)
      assigned.delete(inbox)
    }
    demand(
      assigned.size === 0,
      `Session "${[...assigned.keys()][0]}" has messages assigned by a shared subscription, but is not a member of it`,
    )
  }

  #checkPresence({ start, session, presence }: InboxRecords): void {
    demand(
      (presence?.reason === null) === (session?.hasPresence === true && session.attached),
      'The session record and its presence state disagree on whether the client is online',
    )
    if (presence?.dueMs) this.#demandTimer({ dueMs: presence.dueMs, kind: 'presence', number: 0, start })
  }

  #checkNumbers({ start, numbers, firing }: InboxRecords): void {
    const announced = numbers?.firing ?? []
    const same = announced.length === firing.length && firing.every(({ number }, i) => announced[i] === number)
    demand(same, "A session's pending wills do not match the deduplication numbers stored for them")
    for (const { dueMs, number } of firing) this.#demandTimer({ dueMs, kind: 'firing', number, start })
    const used = [...announced, ...(numbers?.received ?? []).map(({ number }) => number)]
    demand(
      used.every((number) => number < numbers!.next),
      'A session uses a deduplication number that it has not assigned yet',
    )
  }

  /**
   * Checks that a session's timer is in the timer index, unless the index is being rebuilt and has not reached that
   * session yet.
   */
  #demandTimer(timer: Timer): void {
    if (timer.dueMs === Number.POSITIVE_INFINITY || this.#covered === undefined) return
    if (this.#covered !== null && compareBytes(timer.start, this.#covered) >= 0) return
    const stored = this.#reader.get(timerKey(this.#boundary.start, timer))
    demand(
      stored !== undefined,
      `The "${timer.kind}" timer of the session or shared subscription is missing from the timer index`,
    )
  }
}

function checkConnector({ start, connector, session }: InboxRecords): void {
  if (!isConnectorStart(start))
    return demand(connector === null, 'A session has a record that only a connector may have')
  const isLive = connector !== null && !connector.retired
  demand(isLive === (session !== null), "A connector's queue and its connector record disagree on whether it exists")
}

function checkEntry(sequence: number, value: Uint8Array): void {
  const flags = value[0] ?? 0xff
  demand((flags & 3) < 3 && flags < 0x40, `A queue entry has invalid flags ${flags}`)
  const { message } = decodeEntry(sequence, 1, false, value)
  demand(isReleased(value) || isValidTopicName(message!.topic), 'The topic of a queued message is not valid')
}

function newRecords(start: Buffer): InboxRecords {
  return {
    start,
    session: null,
    connector: null,
    queue: null,
    will: null,
    numbers: null,
    presence: null,
    group: null,
    firing: [],
    entries: 0,
    entryBytes: 0,
    lowest: Number.POSITIVE_INFINITY,
    highest: 0,
    subscriptions: [],
    publishers: 0,
    assigned: new Map(),
    returned: 0,
    incarnations: new Set(),
  }
}
