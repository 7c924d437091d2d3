import { readMessage } from '../../domain/message.ts'
import { NO_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import { subtract, within } from '../../kv/engine/bytes.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import { PendingWritesReader } from '../../kv/range/pending-writes-reader.ts'
import { demand, type Pass, describeTotals as text, under } from '../../kv/range/reconcile.ts'
import { decodeBlock, indexKeysOf } from './block.ts'
import { Partition } from './partition.ts'
import {
  AREA,
  createHead,
  decodeHead,
  decodeMarks,
  decodePurged,
  decodeSegment,
  encodeHead,
  encodePurged,
  encodeSegment,
  HEAD_PART,
  type Head,
  headKey,
  headPartKey,
  NUMBER_BYTES,
  numberOf,
  OFFSET_MAX,
  type PartitionName,
  parseKey,
  SEGMENT_PART,
  type Segment,
  segmentKey,
  segmentPartKey,
  streamOf,
  withNumber,
} from './schema.ts'
import { Transaction } from './transaction.ts'

/** A retention that deletes nothing, for a stream or partition whose own is lost. */
export const KEEP_ALL = { retentionMs: 36_500 * 86_400_000, retentionBytes: NO_SIZE_LIMIT }
/** Maximum number of spans of absent offsets that are listed for a partition. */
const GAPS_MAX = 20
const FOREIGN_KEY = 'The key is not one of the stream store'
const OVERLAP = 'The segments of a stream overlap'

/** Reconciles each partition's indexes, directory and head with its blocks. A lost block counts as purged. */
export function reconcileStreams(pass: Pass): void {
  const prefixOf = (key: Uint8Array) => key.subarray(0, key.length - parseKey(key).rest.length)
  for (const prefix of pass.prefixes({}, prefixOf)) new PartitionCheck(pass, parseKey(prefix).name).run(prefix)
}

/** A segment as its keys describe it. The totals exclude what was purged, and include the index entries that it lacks. */
type FoundSegment = Segment & { unindexedBytes: number }

class PartitionCheck {
  readonly #pass: Pass
  readonly #name: PartitionName
  /** Null if the head is lost, or in a range that this pass does not read. */
  #head: Head | null = null
  /** The segments of the directory and the head, by number. */
  readonly #listed = new Map<number, Segment>()
  readonly #found = new Map<number, FoundSegment>()
  /** The ends of the current segment's blocks. They precede its index, which can name each of them hundreds of times. */
  readonly #blockEnds = new Set<number>()
  /** The last block that was read. */
  #last = { end: 0, timeMs: 0 }
  /** The number of messages found between the head's offsets, and the gaps among them. */
  #messages = 0
  readonly #gaps: string[] = []
  /** The offset after the last message found. */
  #next = 0

  constructor(pass: Pass, name: PartitionName) {
    this.#pass = pass
    this.#name = name
  }

  run(prefix: Buffer): void {
    const [pass, name] = [this.#pass, this.#name]
    const headArea = under(Buffer.concat([prefix, Buffer.of(AREA.head)]))
    pass.visit(headArea, (key, value) => this.#visitHeadRecord(key[prefix.length + 1], value))
    this.#next = this.#head?.firstOffset ?? 0
    const listed = [...this.#listed.values()]
    const spanOf = (first: number, end = first + 1) => ({ start: segmentKey(name, first), end: segmentKey(name, end) })
    const known = [spanOf(0, this.#head?.dropTo ?? 0), ...listed.map(({ number }) => spanOf(number))]
    for (const span of subtract(under(prefix), [headArea, ...known.filter((each) => !pass.affects(each))])) {
      pass.visit(span, (key, value) => this.#visitSegmentRecord(key, value))
    }
    const isLost = this.#head === null && (pass.scope.mode === 'salvage' || pass.mayHaveLost(headKey(name)))
    if (pass.scope.mode === 'salvage') this.#reportLoss()
    for (const [at, segment] of listed.entries()) {
      const span = spanOf(segment.number)
      pass.check(segment === this.#head?.open ? headKey(name) : this.#directoryKey(segment), () => {
        pass.expect(segment.start >= (listed[at - 1]?.end ?? 0), OVERLAP)
        if (pass.affects(span) && pass.scope.ranges.some((range) => within(span.start, range)))
          this.#checkSegment(segment)
      })
    }
    if (this.#head !== null || isLost) pass.check(headKey(name), () => this.#checkHead())
  }

  #visitHeadRecord(part: number | undefined, value: Uint8Array): void {
    if (part === HEAD_PART.marks) return void decodeMarks(value)
    demand(part === HEAD_PART.directory || part === HEAD_PART.head, FOREIGN_KEY)
    const segment = part === HEAD_PART.head ? (this.#head = decodeHead(value)).open : decodeSegment(value)
    if (segment !== null && this.#pass.expect(!this.#listed.has(segment.number), OVERLAP))
      this.#listed.set(segment.number, segment)
  }

  #visitSegmentRecord(key: Uint8Array, value: Uint8Array): void {
    const { rest } = parseKey(key)
    demand(rest[0] === AREA.segments && rest.length >= NUMBER_BYTES + 2, FOREIGN_KEY)
    const [number, part] = [rest.readUIntBE(1, NUMBER_BYTES), rest[NUMBER_BYTES + 1]]
    if (!this.#found.has(number)) {
      this.#found.set(number, emptySegment(number))
      this.#blockEnds.clear()
    }
    const found = this.#found.get(number)!
    if (part === SEGMENT_PART.block) return this.#visitBlock(found, numberOf(key), value)
    if (part === SEGMENT_PART.index) {
      const hasBlock = this.#blockEnds.has(numberOf(key))
      if (this.#pass.expect(hasBlock, 'The index of a stream names a block that is missing')) found.bytes += key.length
      else this.#pass.set(key, null)
      return
    }
    demand(part === SEGMENT_PART.purged, FOREIGN_KEY)
    const { messages, bytes } = decodePurged(value)
    Object.assign(found, { purgedMessages: messages, purgedBytes: bytes })
  }

  #visitBlock(found: FoundSegment, end: number, value: Uint8Array): void {
    const pass = this.#pass
    this.#blockEnds.add(end)
    const { timeMs, offsets, messages } = decodeBlock(value)
    const previous = this.#last
    const isOrdered = offsets.every((offset, at) => offset > (offsets[at - 1] ?? previous.end - 1) && offset < end)
    pass.expect(
      offsets.length > 0 && isOrdered && timeMs >= previous.timeMs,
      'The records of a stream are out of order',
    )
    for (const offset of offsets) this.#reach(offset)
    this.#last = { end, timeMs }
    found.start = Math.min(found.start, offsets[0] ?? end)
    found.end = end
    found.oldestMs ||= timeMs
    found.newestMs = timeMs
    found.messages += messages.length
    found.bytes += value.length
    for (const message of messages) {
      const { topic } = readMessage(message)
      pass.expect(isValidTopicName(topic), `"${topic}" is not a valid topic name`)
    }
    for (const [topic, key] of indexKeysOf(
      segmentPartKey(this.#name, found.number, SEGMENT_PART.index),
      end,
      messages,
    )) {
      if (pass.expect(pass.has(key), `The index of a stream lacks a block of the topic "${topic}"`)) continue
      pass.set(key, new Uint8Array(0))
      found.bytes += key.length
      found.unindexedBytes += key.length
    }
    const { tenant } = streamOf(this.#name)
    pass.report.count?.(tenant, 'streamMessages', messages.length)
    pass.report.count?.(tenant, 'streamBytes', value.length)
  }

  /** Counts a stored offset, or only notes the gap before it. */
  #reach(offset: number, isStored = true): void {
    const next = this.#next
    if (offset < next) return
    if (offset > next && this.#gaps.length <= GAPS_MAX)
      this.#gaps.push(this.#gaps.length === GAPS_MAX ? 'others' : `${next} to ${offset - 1}`)
    if (!isStored) return
    this.#next = offset + 1
    if (offset < (this.#head?.nextOffset ?? 0)) this.#messages++
  }

  #reportLoss(): void {
    const { messages, nextOffset } = this.#head ?? createHead()
    this.#reach(nextOffset, false)
    const absent = this.#gaps.length === 0 ? '' : ` (absent offsets: ${this.#gaps.join(', ')})`
    const [{ report }, key, surplus] = [this.#pass, headKey(this.#name), this.#messages - messages]
    if (surplus < 0)
      report.loss?.('missing', key, (owner) => `${-surplus} of the ${messages} messages in ${owner}${absent}`)
    else if (this.#head === null || this.#next > nextOffset)
      report.loss?.('uncertain', key, (owner) => `${owner} may have had messages from offset ${this.#next} on${absent}`)
    else if (surplus > 0)
      report.loss?.('uncertain', key, (owner) => `${surplus} purged messages have returned to ${owner}`)
  }

  #checkSegment(segment: Segment): void {
    const pass = this.#pass
    const { number } = segment
    const found = this.#found.get(number) ?? emptySegment(number)
    const bytes = found.bytes - found.unindexedBytes + found.purgedBytes
    const stored = { messages: found.messages + found.purgedMessages, bytes }
    const reason = `Segment ${number} of a stream should have ${text(segment)}, but has ${text(stored)}`
    if (pass.expect(text(stored) === text(segment) && found.end <= segment.end, reason)) return
    const missing = { messages: segment.messages - found.messages, bytes: segment.bytes - found.bytes }
    if (missing.messages >= 0 && missing.bytes >= 0 && found.end <= segment.end) {
      return pass.set(
        segmentPartKey(this.#name, number, SEGMENT_PART.purged),
        missing.bytes > 0 ? encodePurged(missing) : null,
      )
    }
    // The segment has grown since it was listed.
    pass.set(this.#directoryKey(segment), null)
    this.#list(found)
  }

  #checkHead(): void {
    const [pass, stored] = [this.#pass, this.#head]
    // The catalog configures a head again if its version is 0.
    const head = stored ?? { ...createHead(), ...KEEP_ALL, generationMs: pass.scope.nowMs }
    const { open } = head
    const isOpenListed = open !== null && this.#listed.get(open.number) === open
    const listed = this.#summary()
    // The recovery of a lost range leaves unlisted segments, so those alone are no violation.
    const unlisted = [...this.#found.values()].filter(
      ({ number, end }) => !this.#listed.has(number) && number >= head.dropTo && end > head.firstOffset,
    )
    pass.expect(stored !== null, 'The head of a stream partition is lost')
    pass.expect(
      text(head) === text(listed) && head.closed === listed.closed && head.nextOffset >= listed.end,
      `The counters of a stream partition say ${text(head)}, but its segments have ${text(listed)}`,
    )
    const isCurrent = unlisted.every(({ number }) => number < head.nextSegment) && (open === null || isOpenListed)
    pass.expect(isCurrent, 'The head of a stream partition is older than its segments')
    if (!pass.isViolated) return
    for (const segment of unlisted) this.#list(segment)
    // Only the last segment can be open.
    if (!isOpenListed || this.#summary().end > open.end) head.open = null
    if (isOpenListed && head.open === null) pass.set(this.#directoryKey(open), encodeSegment(open))
    const { start, end, ...totals } = this.#summary()
    Object.assign(head, totals, {
      nextOffset: Math.max(head.nextOffset, end),
      lastMs: Math.max(head.lastMs, totals.newestMs),
    })
    for (const number of [...this.#listed.keys(), ...this.#found.keys()])
      head.nextSegment = Math.max(head.nextSegment, number + 1)
    if (stored !== null) return pass.set(headKey(this.#name), encodeHead(head))
    this.#replaceHead({ ...head, firstOffset: start })
  }

  /** As after a recovery, the offsets jump, because those after the last readable block may have been used. */
  #replaceHead(head: Head): void {
    const [pass, name] = [this.#pass, this.#name]
    for (const { key } of rowsOf(pass.scope.reader.cursor(under(headPartKey(name, HEAD_PART.marks)))))
      pass.set(Buffer.from(key), null)
    const reader = new PendingWritesReader(pass.scope.reader)
    reader.add(0, [{ type: 'put', key: headKey(name), value: encodeHead(head) }])
    const partition = new Partition(new Transaction(reader, { nowMs: pass.scope.nowMs, index: 0, boundary: {} }), name)
    partition.apply({ type: 'recovered', name })
    pass.set(headKey(name), encodeHead(partition.finish()!.head!))
  }

  /** Adds a segment to the directory, as its blocks describe it. */
  #list(found: Segment): void {
    const segment = { ...found, purgedMessages: 0, purgedBytes: 0 }
    this.#listed.set(segment.number, segment)
    this.#pass.set(segmentPartKey(this.#name, segment.number, SEGMENT_PART.purged), null)
    this.#pass.set(this.#directoryKey(segment), encodeSegment(segment))
  }

  /** Returns the fields of a head that follow from the listed segments, and their offsets. */
  #summary() {
    const segments = [...this.#listed.values()].sort((a, b) => a.number - b.number)
    const [first, last] = [segments[0], segments.at(-1)]
    return {
      messages: segments.reduce((sum, each) => sum + each.messages - each.purgedMessages, 0),
      bytes: segments.reduce((sum, each) => sum + each.bytes - each.purgedBytes, 0),
      closed: segments.filter((each) => each !== this.#head?.open).length,
      oldestMs: first?.oldestMs ?? 0,
      expiryBaseMs: first?.newestMs ?? 0,
      newestMs: last?.newestMs ?? 0,
      start: first?.start ?? 0,
      end: last?.end ?? 0,
    }
  }

  #directoryKey({ end }: Segment): Uint8Array {
    return withNumber(headPartKey(this.#name, HEAD_PART.directory), end)
  }
}

function emptySegment(number: number): FoundSegment {
  const totals = { messages: 0, bytes: 0, purgedMessages: 0, purgedBytes: 0, unindexedBytes: 0 }
  return { number, start: OFFSET_MAX, end: 0, oldestMs: 0, newestMs: 0, ...totals }
}

export function nameStreamRecord(key: Uint8Array): string {
  const { name, rest } = parseKey(key)
  const { tenant, id } = streamOf(name)
  const isBlock = rest[0] === AREA.segments && rest[NUMBER_BYTES + 1] === SEGMENT_PART.block
  // The bound of a span may be shorter or longer than a key.
  const end = numberOf(Buffer.concat([rest], 2 * (NUMBER_BYTES + 1)))
  const record = isBlock ? `block of messages up to offset ${end - 1}` : 'index'
  return `${record} of partition ${name.charCodeAt(name.length - 1)} of the stream with id ${JSON.stringify(id)} of tenant ${JSON.stringify(tenant)}`
}
