import { isValidTopicFilter, isValidTopicName } from '../../domain/topic.ts'
import { FIRST_KEY } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { demand, type Pass } from '../../kv/range/reconcile.ts'
import { RESTORE_RECORD } from '../backup/store/restore-mark.ts'
import { CONNECTOR_RECORD } from '../connectors/store/connector-record.ts'
import type { InboxKey, InboxSubscription } from '../contract.ts'
import { assignedIn } from '../groups/store/assignments.ts'
import { decodeEvicted } from '../groups/store/evicted-members.ts'
import { GROUP_RECORD, TOMBSTONE_RECORD } from '../groups/store/group-record.ts'
import { PRESENCE_RECORD } from '../presence/store/presence-record.ts'
import { decodeMarks } from '../queue/store/dedup.ts'
import { entriesIn, hasEntry, type StoredEntry } from '../queue/store/entry-pack.ts'
import { decodeEntry, failureOf, isReleased } from '../queue/store/queue-entry-codec.ts'
import { QUEUE_RECORD, type QueueState } from '../queue/store/queue-record.ts'
import { NUMBERS_RECORD } from '../sessions/store/numbers-record.ts'
import { SESSION_RECORD } from '../sessions/store/session-record.ts'
import { decodeSubscription } from '../sessions/store/subscription-record.ts'
import {
  KIND_EVICTED,
  KIND_FIRING,
  KIND_PARTS,
  KIND_WILL,
  PART_ASSIGNED,
  PART_DEAD,
  PART_ENTRY,
  PART_FILTER,
  PART_MARKS,
  PART_RETURNED,
  parseStart,
  partStart,
  readU64,
  sequenceKey,
  sequenceOf,
  type TimerKind,
  timerKey,
  withKind,
} from '../store/schema.ts'
import { decodeWill, WILL_RECORD } from '../wills/store/will-record.ts'

/** The records of one incarnation: the keys that end in `0x10 | incarnation u64 | part | name`. */
class Parts {
  /** The counts of a queue state. They leave out the entries before its head, which were delivered or dropped. */
  readonly counts = { messages: 0, bytes: 0, publishers: 0, deadLetters: 0, deadLetterBytes: 0 }
  /** The lowest and highest sequence number of an entry, or 0. */
  lowest = 0
  highest = 0
  highestDeadLetter = 0
  /** The number of entries after the tail of the queue state. */
  later = 0
  readonly subscriptions: InboxSubscription[] = []
  /** The rows that assign entries to a member, or return them. `member` is empty if any member can take the entry. */
  readonly placements: { key: Buffer; member: string; isReturned: boolean; sequences: number[] }[] = []
}

/** The records that an inbox has at most one of. */
const SINGLES = {
  session: SESSION_RECORD,
  queue: QUEUE_RECORD,
  will: WILL_RECORD,
  numbers: NUMBERS_RECORD,
  group: GROUP_RECORD,
  undeclared: TOMBSTONE_RECORD,
  connector: CONNECTOR_RECORD,
  restoreMark: RESTORE_RECORD,
  presence: PRESENCE_RECORD,
}
type Single = keyof typeof SINGLES
type Records = { [Name in Single]: ReturnType<(typeof SINGLES)[Name]['decode']> | null }
const NAMES = Object.keys(SINGLES) as Single[]
const NO_RECORDS = Object.fromEntries(NAMES.map((name) => [name, null])) as Records

/** A persistent session, shared subscription or connector queue while it is reconciled. */
export class Inbox {
  readonly pass: Pass
  readonly range: Bounds
  readonly start: Buffer
  readonly owner: InboxKey
  /** The stored records. Missing ones are null. */
  readonly records = { ...NO_RECORDS }
  readonly firing: { number: number; dueMs: number }[] = []
  /** A session that is created again under the same name gets a higher incarnation. */
  readonly incarnations = new Map<number, Parts>()
  /** The records of the latest incarnation, and their corrected state. That is null if no record of a queue remains. */
  parts = new Parts()
  queue: QueueState | null = null
  readonly #isIndexed: boolean

  /** @param isIndexed false if the range's timer index is being rebuilt, and has not reached this inbox */
  constructor(pass: Pass, range: Bounds, start: Buffer, isIndexed: boolean) {
    this.pass = pass
    this.range = range
    this.start = start
    this.owner = parseStart(start)
    this.#isIndexed = isIndexed
  }

  keyOf(name: Single): Buffer {
    return withKind(this.start, SINGLES[name].kind)
  }

  /** Corrects a record if the running check has found a violation. Null deletes it. */
  correct<Name extends Single>(name: Name, value: Records[Name]): void {
    if (this.pass.isViolated) this.pass.set(this.keyOf(name), value && SINGLES[name].encode(value as never))
  }

  expectTimer(kind: TimerKind, dueMs: number, number = 0): void {
    if (dueMs === Number.POSITIVE_INFINITY || !this.#isIndexed) return
    const key = timerKey(this.range.start, { dueMs, kind, number, start: this.start })
    const reason = `The "${kind}" timer of the session or shared subscription is missing from the timer index`
    if (!this.pass.expect(this.pass.has(key), reason)) this.pass.set(key, FIRST_KEY)
  }

  /** Reads a record, and checks it on its own. */
  add(key: Buffer, value: Uint8Array): void {
    const rest = key.subarray(this.start.length)
    if (rest[0] === KIND_PARTS) return this.#addPart(key, rest, value)
    if (rest[0] === KIND_EVICTED) return void decodeEvicted(value)
    if (rest[0] === KIND_FIRING) {
      demand(rest.length === 9, 'The key of a pending will is malformed')
      this.firing.push({ number: readU64(rest, 1), dueMs: decodeWill(value).dueMs })
    } else {
      const name = NAMES.find((each) => SINGLES[each].kind === rest[0])
      demand(name !== undefined, `Unknown record kind ${rest[0]}`)
      this.records[name] = SINGLES[name].decode(value) as never
    }
    if (rest[0] !== KIND_FIRING && rest[0] !== KIND_WILL) return
    demand(isValidTopicName(decodeWill(value).message.topic), 'The topic of the will is not valid')
  }

  /**
   * Returns the entries of a row. Lost writes can bring back a pack beside the rows into which it was unpacked. Those
   * rows are newer, so the pack only supplies the missing entries.
   * @param highest the sequence number of the preceding row
   */
  #entriesOf(key: Buffer, value: Uint8Array, highest: number): readonly StoredEntry[] {
    const row = sequenceOf(key)
    const entries = entriesIn(row, value)
    const isAlone = entries.length === 1 || entries[0]!.sequence > highest
    if (this.pass.expect(isAlone, 'A queued message is stored both in a pack and on its own')) return entries
    const keyOf = (sequence: number) => sequenceKey(key.subarray(0, -8), sequence)
    const missing = entries.filter(({ sequence }) => sequence === row || !this.pass.has(keyOf(sequence)))
    for (const entry of missing) this.pass.set(keyOf(entry.sequence), Buffer.from(entry.value))
    return missing
  }

  #addPart(key: Buffer, rest: Buffer, value: Uint8Array): void {
    const { pass, incarnations } = this
    demand(rest.length > 10, 'A storage key in the session store is truncated')
    const [incarnation, name] = [readU64(rest, 1), rest.subarray(10)]
    const parts = incarnations.getOrInsertComputed(incarnation, () => new Parts())
    switch (rest[9]) {
      case PART_ENTRY: {
        demand(name.length === 8, 'The key of a queue entry is malformed')
        const queue = this.records.queue?.incarnation === incarnation ? this.records.queue : null
        const entries = this.#entriesOf(key, value, parts.highest)
        for (const { sequence, value: entry } of entries) {
          parts.lowest = Math.min(parts.lowest || sequence, sequence)
          parts.highest = sequence
          if (sequence > (queue?.tail ?? 0)) parts.later++
          if (sequence >= (queue?.head ?? 0)) {
            parts.counts.messages++
            parts.counts.bytes += entry.length
          }
        }
        for (const entry of entries) checkEntry(entry.sequence, entry.value)
        return
      }
      case PART_DEAD:
        demand(name.length === 8, 'The key of a dead letter is malformed')
        parts.highestDeadLetter = readU64(name, 0)
        parts.counts.deadLetters++
        parts.counts.deadLetterBytes += value.length
        checkEntry(parts.highestDeadLetter, value)
        return demand(failureOf(value) !== undefined, 'A dead letter has no record of its failure')
      case PART_FILTER: {
        const filter = name.toString()
        parts.subscriptions.push(decodeSubscription(filter, value))
        return demand(isValidTopicFilter(filter), `"${filter}" is not a valid topic filter`)
      }
      case PART_MARKS:
        parts.counts.publishers++
        return void decodeMarks(value)
      case PART_RETURNED: {
        const member = name.subarray(0, -9).toString()
        return void parts.placements.push({ key, member, isReturned: true, sequences: [sequenceOf(key)] })
      }
      case PART_ASSIGNED: {
        const member = name.subarray(0, -9).toString()
        const sequences = assignedIn(sequenceOf(key), value).map(({ sequence }) => sequence)
        const entries = partStart(this.start, incarnation, PART_ENTRY)
        const isQueued = sequences.every((sequence) => hasEntry(pass.scope.reader, entries, sequence))
        if (isQueued) parts.placements.push({ key, member, isReturned: false, sequences })
        pass.expect(isQueued, `Shared subscription member "${member}" is assigned a message that is not in the queue`)
        return pass.set(key, null)
      }
      default:
        demand(false, `Unknown key part ${rest[9]}`)
    }
  }
}

function checkEntry(sequence: number, value: Uint8Array): void {
  const flags = value[0] ?? 0xff
  // The extension of a failure record cannot occur without that record.
  demand((flags & 3) < 3 && (flags & 0xc0) !== 0x80, `A queue entry has invalid flags ${flags}`)
  const { message, failure } = decodeEntry(sequence, 1, false, value)
  if (failure?.reason === 'unpublishable') return
  demand(isReleased(value) || isValidTopicName(message!.topic), 'The topic of a queued message is not valid')
}
