/** Checks the guarantee of streams against what the clients saw. The simulator and the chaos run share it. */
import { topicMatches } from '../../../../src/domain/topic.ts'
import type { Publish } from '../../durability/checker.ts'

/** Nodes agree on cluster time within about one network delay. */
export const CLOCK_SKEW_MS = 100

/** A record as a query lists it. */
export interface Listed {
  id: string
  topic: string
  partition: number
  offset: number
  timeMs: number
}

/** A PUBLISH that a reader received. */
export interface Receipt {
  id: string
  topic: string
  connection: number
  atMs: number
  /** When the reader learned that the broker had processed its PUBACK. Null if it never did. */
  confirmedMs: number | null
}

/** One subscription to a stream, for the life of its session. */
export interface Reading {
  name: string
  filter: string
  /** A number is a duration back from the subscription, in ms. */
  start: 'earliest' | 'latest' | number
  /** When the first SUBSCRIBE was sent, and when the first SUBACK arrived. */
  requestedMs: number
  grantedMs: number
  /** False once the session has ended, so that it need not reach the end of the stream. */
  isOpen: boolean
  receipts: Receipt[]
}

/** The excuses of ../README.md that depend on the run. */
export interface Excuses {
  /** Whether the retention may have deleted the message by this time. */
  mayHaveExpired(publish: Publish, atMs: number): boolean
  /** Whether a failure may have kept the position from being stored between an acknowledgement and a later time. */
  mayHaveLostPosition(confirmedMs: number, untilMs: number): boolean
}

/** A record in the order of its topic. Its time is unknown if the order was derived from the publishes. */
interface Entry {
  publish: Publish
  timeMs: number | null
}

/** One way to explain a reader's receipts on one topic. There are several where a retry was recorded next to itself. */
interface Cursor {
  /** The index of the entry that follows the last receipt. */
  next: number
  /** The index of the first entry that the reader may receive. */
  first: number
  /** The latest receipt of each entry, up to the furthest one. An expired entry has none. */
  received: (Receipt | undefined)[]
  excused: Excused
}

type Excused = Record<'redelivered' | 'repeatedAfterFailure' | 'expired', number>

/** Checks one stream at one moment. Each violation starts with its kind: lost, doubled, order, ghost, gap or repeat. */
export class StreamChecker {
  readonly violations: string[] = []
  readonly excused = { retried: 0, redelivered: 0, repeatedAfterFailure: 0, expired: 0 }
  readonly #publishes: Map<string, Publish>
  readonly #excuses: Excuses
  readonly #nowMs: number
  /** By topic, the records that readers must receive. */
  #entries = new Map<string, Entry[]>()
  /** Messages that may or may not have been recorded, and that have no known place in their topic. */
  readonly #unplaced = new Set<string>()

  constructor(publishes: readonly Publish[], excuses: Excuses, nowMs: number) {
    this.#publishes = new Map(publishes.map((publish) => [publish.id, publish]))
    this.#excuses = excuses
    this.#nowMs = nowMs
  }

  /** Checks the result of a query for the whole stream, oldest first. Readers are then checked against it. */
  checkRecords(records: readonly Listed[]): void {
    this.#checkOffsets(records)
    const copies = new Map<Publish, number>()
    const entries: Entry[] = []
    for (const { id, topic, timeMs } of records) {
      const publish = this.#publishes.get(id)
      if (publish?.topic !== topic) {
        this.violations.push(`ghost: ${id} is recorded on ${topic}`)
        continue
      }
      const count = (copies.get(publish) ?? 0) + 1
      copies.set(publish, count)
      entries.push({ publish, timeMs })
      if (count > (publish.qos === 1 ? publish.sends : 1)) {
        this.violations.push(`doubled: ${id} (QoS ${publish.qos}, sent ${publish.sends} times) has ${count} records`)
      } else if (count > 1) this.excused.retried++
    }
    for (const publish of this.#publishes.values()) {
      if (publish.outcome !== 'ok' || copies.has(publish)) continue
      if (!this.#excuses.mayHaveExpired(publish, this.#nowMs)) this.violations.push(`lost: ${publish.id} has no record`)
    }
    for (const firsts of groupBy(copies.keys(), ({ topic }) => topic).values()) this.#checkOrder(firsts)
    this.#entries = groupBy(entries, ({ publish }) => publish.topic)
  }

  /**
   * Checks readers against the publishes instead of the records, for a stream whose records expire. Each topic must
   * have one publisher, which uses QoS 2.
   */
  expectPublishOrder(): void {
    const entries: Entry[] = []
    for (const publish of this.#publishes.values()) {
      if (publish.outcome === 'ok') entries.push({ publish, timeMs: null })
      else this.#unplaced.add(publish.id)
    }
    this.#entries = groupBy(entries, ({ publish }) => publish.topic)
  }

  /** Checks a reader, and returns the number of records that expired between two that it received. */
  checkReading(reading: Reading): number {
    const placed = reading.receipts.filter(({ id }) => !this.#unplaced.has(id))
    const receipts = groupBy(placed, ({ topic }) => topic)
    const before = this.excused.expired
    for (const topic of new Set([...this.#entries.keys(), ...receipts.keys()])) {
      let violation: string | null = null
      if (topicMatches(reading.filter, topic)) violation = this.#follow(reading, topic, receipts.get(topic) ?? [])
      else if (receipts.has(topic)) violation = `ghost: the filter ${reading.filter} does not match`
      if (violation !== null) this.violations.push(`${violation} (${reading.name}, ${topic})`)
    }
    return this.excused.expired - before
  }

  #checkOffsets(records: readonly Listed[]): void {
    const lastOf = new Map<number, Listed>()
    const partitionOf = new Map<string, number>()
    for (const record of records) {
      const { id, topic, partition, offset, timeMs } = record
      const last = lastOf.get(partition)
      if (last !== undefined && (offset <= last.offset || timeMs < last.timeMs)) {
        this.violations.push(`order: ${id} at offset ${offset} is listed after offset ${last.offset}, or is older`)
      } else if (last !== undefined && offset > last.offset + 1) {
        // The retention can overtake a query between two pages.
        const publish = this.#publishes.get(last.id)
        if (publish === undefined || !this.#excuses.mayHaveExpired(publish, this.#nowMs)) {
          this.violations.push(`gap: partition ${partition} has nothing between offsets ${last.offset} and ${offset}`)
        }
      }
      if ((partitionOf.get(topic) ?? partition) !== partition)
        this.violations.push(`order: ${topic} has two partitions`)
      lastOf.set(partition, record)
      partitionOf.set(topic, partition)
    }
  }

  /** `firsts` are the messages of one topic, in the order of their first records. A refused one may be anywhere. */
  #checkOrder(firsts: readonly Publish[]): void {
    const lastOf = new Map<string, Publish>()
    let lastSent: Publish | undefined
    for (const publish of firsts.filter(({ outcome }) => outcome === 'ok')) {
      const key = `${publish.publisher} ${publish.qos}`
      const last = lastOf.get(key)
      if (last !== undefined && last.number > publish.number) {
        this.violations.push(`order: ${publish.id} is recorded after ${last.id}`)
      } else if (lastSent !== undefined && lastSent.sentMs > publish.answeredMs!) {
        this.violations.push(`order: ${publish.id} is recorded after ${lastSent.id}, which was sent after its PUBACK`)
      }
      lastOf.set(key, publish)
      if (lastSent === undefined || publish.sentMs > lastSent.sentMs) lastSent = publish
    }
  }

  /** Returns why no cursor explains the receipts of a topic, or null if one does. */
  #follow(reading: Reading, topic: string, receipts: readonly Receipt[]): string | null {
    const entries = this.#entries.get(topic) ?? []
    const [earliest, latest] = startsOf(reading, entries, this.#entries)
    const excused = { redelivered: 0, repeatedAfterFailure: 0, expired: 0 }
    let cursors: Cursor[] = [{ next: latest, first: earliest, received: [], excused }]
    const indexesOf = groupBy(entries.keys(), (index) => entries[index]!.publish.id)
    for (const [at, receipt] of receipts.entries()) {
      const indexes = indexesOf.get(receipt.id)
      if (indexes === undefined) return `ghost: ${receipt.id} was received, but has no record`
      const moves = cursors.flatMap((cursor) =>
        indexes.map((index) => {
          const own = indexes.length === 1 ? cursor : { ...cursor, received: [...cursor.received] }
          return this.#move(own, entries, index, receipt, receipts[at - 1])
        }),
      )
      const valid = moves.filter((move) => typeof move !== 'string')
      if (valid.length === 0) return moves[0] as string
      // Of the cursors at one place, the first has the fewest repeats.
      cursors = [...groupBy(valid, ({ next, received }) => `${next} ${received.length}`).values()].map(([one]) => one!)
    }
    const best = cursors.reduce((a, b) => (b.received.length > a.received.length ? b : a))
    for (const kind of ['redelivered', 'repeatedAfterFailure', 'expired'] as const)
      this.excused[kind] += best.excused[kind]
    if (!reading.isOpen) return null
    const rest = entries.slice(receipts.length === 0 ? latest : best.received.length)
    const unread = rest.find(({ publish }) => !this.#excuses.mayHaveExpired(publish, this.#nowMs))
    return unread === undefined ? null : `lost: ${unread.publish.id} and ${rest.length - 1} more were never received`
  }

  /** Explains a receipt as the entry at `index`. Returns the new cursor, or the violation that this would be. */
  #move(
    cursor: Cursor,
    entries: readonly Entry[],
    index: number,
    receipt: Receipt,
    previous?: Receipt,
  ): Cursor | string {
    const { next, first, received } = cursor
    const { id, atMs, connection } = receipt
    const excused = { ...cursor.excused }
    const isResumed = previous !== undefined && previous.connection !== connection
    if (index < first) return `order: ${id} is from before the start, or arrived after a later record`
    const skipped = entries.slice(isResumed ? received.length : next, index)
    const kept = skipped.find(({ publish }) => !this.#excuses.mayHaveExpired(publish, atMs))
    if (kept !== undefined) return `gap: ${id} arrived at ${atMs.toFixed(0)} ms, but ${kept.publish.id} is before it`
    if (previous !== undefined) excused.expired += Math.max(0, index - received.length)
    if (previous !== undefined && !isResumed && index < next) {
      return `repeat: ${id} arrived after ${previous.id} on connection ${connection}`
    }
    const earlier = received[index]
    if (earlier?.confirmedMs === null) excused.redelivered++
    else if (earlier !== undefined) {
      if (!this.#excuses.mayHaveLostPosition(earlier.confirmedMs, atMs)) {
        return `repeat: ${id} was acknowledged at ${earlier.confirmedMs.toFixed(0)} ms, and arrived at ${atMs.toFixed(0)} ms`
      }
      excused.repeatedAfterFailure++
    }
    received[index] = receipt
    return { next: index + 1, first: previous === undefined ? index : first, received, excused }
  }
}

/**
 * Returns the lowest and the highest index at which a reader may start. Cluster time is known only from the records, so
 * those of all topics bound the time of the subscription.
 */
function startsOf(reading: Reading, entries: readonly Entry[], all: ReadonlyMap<string, Entry[]>): [number, number] {
  const { start, requestedMs, grantedMs } = reading
  if (start === 'earliest') return [0, 0]
  const firstWith = (test: (entry: Entry) => boolean) => {
    const index = entries.findIndex(test)
    return index < 0 ? entries.length : index
  }
  // An earlier transmission of a retried publish can be recorded after the PUBACK of the last one. A will has no `ways`.
  const isPast = ({ publish: { outcome, sends, ways, answeredMs } }: Entry) =>
    outcome === 'ok' && sends === 1 && ways !== undefined && answeredMs! < requestedMs
  const isFuture = ({ publish: { sentMs, ways } }: Entry) => ways !== undefined && sentMs > grantedMs
  if (start === 'latest') return [entries.findLastIndex(isPast) + 1, firstWith(isFuture)]
  const topics = [...all.values()]
  const fromMs = Math.max(...topics.map((each) => each.findLast(isPast)?.timeMs ?? 0)) - CLOCK_SKEW_MS
  const toMs = Math.min(...topics.map((each) => each.find(isFuture)?.timeMs ?? Infinity)) + CLOCK_SKEW_MS
  return [firstWith(({ timeMs }) => timeMs! >= fromMs - start), firstWith(({ timeMs }) => timeMs! >= toMs - start)]
}

function groupBy<Item, Key>(items: Iterable<Item>, keyOf: (item: Item) => Key): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>()
  for (const item of items) {
    const key = keyOf(item)
    if (groups.get(key)?.push(item) === undefined) groups.set(key, [item])
  }
  return groups
}
