import { readMessage } from '../../base/message.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { demand, type VerifyReport, visitRecords } from '../../kv/range/verify.ts'
import { decodeBlock, indexKeysOf } from './block.ts'
import {
  AREA,
  decodeHead,
  decodeMarks,
  decodePurged,
  decodeSegment,
  HEAD_PART,
  NUMBER_BYTES,
  numberOf,
  type PartitionName,
  parseKey,
  SEGMENT_PART,
  type Segment,
  segmentKey,
  segmentPartKey,
  streamOf,
  type Totals,
} from './schema.ts'

/** Verifies a range's blocks against their index, and each head against its directory and the segments in this range. */
export function verifyStreams(reader: Reader, boundary: Bounds, report: VerifyReport): void {
  let check: PartitionCheck | null = null
  visitRecords(reader, report, (key, value) => {
    const { name, rest } = parseKey(key)
    if (check?.name !== name) check = new PartitionCheck(name, reader, boundary, report)
    if (rest[0] === AREA.head) return check.headRecord(rest[1], value)
    demand(rest[0] === AREA.segments && rest.length >= NUMBER_BYTES + 2, 'The key is not one of the stream store')
    check.segmentRecord(rest.readUIntBE(1, NUMBER_BYTES), rest[NUMBER_BYTES + 1], key, value)
  })
}

/** Checks the records of one partition, in key order. */
class PartitionCheck {
  readonly name: PartitionName
  readonly #reader: Reader
  readonly #boundary: Bounds
  readonly #report: VerifyReport
  /** What each segment in this range stores, plus what was purged from it. */
  readonly #stored = new Map<number, Totals>()
  /** The ends of the current segment's blocks. They precede its index, which can name each of them hundreds of times. */
  readonly #blockEnds = new Set<number>()
  readonly #listed = { messages: 0, bytes: 0, closed: 0, end: 0 }
  #last = { offset: -1, timeMs: 0 }

  constructor(name: PartitionName, reader: Reader, boundary: Bounds, report: VerifyReport) {
    this.name = name
    this.#reader = reader
    this.#boundary = boundary
    this.#report = report
  }

  segmentRecord(number: number, part: number | undefined, key: Uint8Array, value: Uint8Array): void {
    if (!this.#stored.has(number)) this.#blockEnds.clear()
    const totals = this.#stored.get(number) ?? { messages: 0, bytes: 0 }
    this.#stored.set(number, totals)
    if (part === SEGMENT_PART.block) {
      this.#blockEnds.add(numberOf(key))
      totals.bytes += value.length
      totals.messages += this.#block(number, numberOf(key), value)
    } else if (part === SEGMENT_PART.index) {
      totals.bytes += key.length
      demand(this.#blockEnds.has(numberOf(key)), 'The index of a stream names a block that is missing')
    } else {
      demand(part === SEGMENT_PART.purged, 'The key is not one of the stream store')
      const purged = decodePurged(value)
      totals.messages += purged.messages
      totals.bytes += purged.bytes
    }
  }

  headRecord(part: number | undefined, value: Uint8Array): void {
    if (part === HEAD_PART.marks) return void decodeMarks(value)
    const listed = this.#listed
    if (part === HEAD_PART.directory) {
      listed.closed++
      return this.#segment(decodeSegment(value))
    }
    demand(part === HEAD_PART.head, 'The key is not one of the stream store')
    const head = decodeHead(value)
    if (head.open !== null) this.#segment(head.open)
    demand(
      text(head) === text(listed) && head.closed === listed.closed && head.nextOffset >= listed.end,
      `The counters of a stream partition say ${text(head)}, but its segments have ${text(listed)}`,
    )
  }

  #block(segment: number, end: number, value: Uint8Array): number {
    const { timeMs, offsets, messages } = decodeBlock(value)
    const previous = this.#last
    this.#last = { offset: end - 1, timeMs }
    const isOrdered = offsets.every((offset, at) => offset > (offsets[at - 1] ?? previous.offset) && offset < end)
    demand(offsets.length > 0 && isOrdered && timeMs >= previous.timeMs, 'The records of a stream are out of order')
    for (const message of messages) {
      const { topic } = readMessage(message)
      demand(isValidTopicName(topic), `"${topic}" is not a valid topic name`)
    }
    for (const [topic, key] of indexKeysOf(segmentPartKey(this.name, segment, SEGMENT_PART.index), end, messages)) {
      demand(this.#reader.get(key) !== undefined, `The index of a stream lacks a block of the topic "${topic}"`)
    }
    const { tenant } = streamOf(this.name)
    this.#report.count(tenant, 'streamMessages', messages.length)
    this.#report.count(tenant, 'streamBytes', value.length)
    return messages.length
  }

  #segment(segment: Segment): void {
    const listed = this.#listed
    const previousEnd = listed.end
    listed.messages += segment.messages - segment.purgedMessages
    listed.bytes += segment.bytes - segment.purgedBytes
    listed.end = segment.end
    demand(segment.start >= previousEnd, 'The segments of a stream overlap')
    if (!within(segmentKey(this.name, segment.number), this.#boundary)) return
    const stored = this.#stored.get(segment.number) ?? { messages: 0, bytes: 0 }
    demand(
      text(stored) === text(segment),
      `Segment ${segment.number} of a stream should have ${text(segment)}, but has ${text(stored)}`,
    )
  }
}

function text({ messages, bytes }: Totals): string {
  return `${messages} messages of ${bytes} bytes`
}
