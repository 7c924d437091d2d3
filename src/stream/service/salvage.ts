/** Exports streams from their blocks alone, because the heads, directories and definitions may be lost. */
import { named } from '../../admin/backup/format/index.ts'
import { readMessage } from '../../base/message.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import type { KeySpaceSalvage, SalvageContext } from '../../services/salvage.ts'
import { decodeRecord, STREAMS_SECTION, TOMBSTONES_SECTION } from '../catalog/records.ts'
import type { PartitionPage, PartitionRead, PartitionStatus, Stream, StreamRecord } from '../contract.ts'
import { decodeBlock } from '../store/block.ts'
import { streamCoprocessor } from '../store/coprocessor.ts'
import {
  AREA,
  createHead,
  decodeHead,
  HEAD_PART,
  type Head,
  headKey,
  NUMBER_BYTES,
  numberOf,
  parseKey,
  partitionEnd,
  partitionName,
  partitionsIn,
  SEGMENT_PART,
  segmentKey,
  segmentPartKey,
  statusOf,
  streamOf,
  withNumber,
} from '../store/schema.ts'
import type { StreamExportParts } from './backup-export.ts'

/** The retention of a stream whose definition is lost, so that a restore drops nothing. */
const LONGEST_RETENTION = { retentionMs: 36_500 * 86_400_000, retentionBytes: 1024 ** 5 }
/** Maximum number of spans of offsets that are listed for a partition. */
const GAPS_MAX = 20

export const STREAM_SALVAGE: KeySpaceSalvage = {
  label: 'stream messages',
  coprocessor: streamCoprocessor,
  recognizes(key, value) {
    const { rest } = parseKey(key)
    if (isBlock(rest)) return decodeBlock(value).offsets.at(-1)! < numberOf(key)
    return rest.length === 2 && rest[0] === AREA.head && rest[1] === HEAD_PART.head && decodeHead(value).version >= 0
  },
  async open(context): Promise<{ streams: StreamExportParts }> {
    const streams = streamsIn(context)
    const partitions = new Map<string, Partition[]>()
    for (const stream of streams) {
      const own = Array.from(
        { length: stream.partitions },
        (_, number) => new Partition(context.reader, stream, number),
      )
      for (const partition of own) await partition.survey(context)
      partitions.set(stream.id, own)
    }
    const store: StreamExportParts['store'] = {
      status: async ({ id }) => partitions.get(id)!.map(({ status }) => status),
      read: async ({ id }, number, read) => partitions.get(id)![number]!.read(read),
    }
    return { streams: { catalog: { list: () => streams }, store } }
  },
}

function isBlock(rest: Buffer): boolean {
  return (
    rest.length === 2 + 2 * NUMBER_BYTES && rest[0] === AREA.segments && rest[1 + NUMBER_BYTES] === SEGMENT_PART.block
  )
}

function headOf(reader: Reader, name: string): Head | null {
  const stored = reader.get(headKey(name))
  return stored === undefined ? null : decodeHead(stored)
}

/** Returns the defined streams, and a stand-in for each that has only messages left. */
function streamsIn({ meta, reader, report }: SalvageContext): Stream[] {
  const defined: Stream[] = []
  for (const { name, value } of meta.settings.get(STREAMS_SECTION)?.values() ?? []) {
    const record = decodeRecord(value)
    if (record === null) report('missing', `the definition of ${named('stream', name)}, which this version cannot read`)
    else defined.push(record)
  }
  const standIns = new Map<string, Stream>()
  for (const partition of partitionsIn(reader)) {
    const { tenant, id } = streamOf(partition)
    if (
      defined.some((each) => each.id === id) ||
      meta.setting(TOMBSTONES_SECTION, id) ||
      headOf(reader, partition)?.removedMs
    )
      continue
    const name = `salvaged-${id}`
    if (!standIns.has(id))
      report('rebuilt', `${named('stream', name, tenant)}, whose name, filters and retention are lost`)
    const definition = {
      tenant,
      name,
      filters: [name],
      partitions: partition.at(-1)!.charCodeAt(0) + 1,
      ...LONGEST_RETENTION,
    }
    standIns.set(id, { id, version: 1, createdMs: 0, state: 'recording', declaredBy: [], ...definition })
  }
  return [...defined, ...standIns.values()]
}

class Partition {
  readonly status: PartitionStatus
  readonly #reader: Reader
  readonly #number: number
  readonly #name: string
  readonly #label: string
  readonly #isHeadLost: boolean
  /** The segment in which the last read ended. An export reads in ascending order. */
  #segment = 0

  constructor(reader: Reader, stream: Stream, number: number) {
    this.#reader = reader
    this.#number = number
    this.#name = partitionName(stream, number)
    this.#label = `partition ${number} of ${named('stream', stream.name, stream.tenant)}`
    const head = headOf(reader, this.#name)
    this.#isHeadLost = head === null && stream.state === 'recording'
    this.status = statusOf(head ?? createHead())
  }

  /** Finds the end of the partition, and reports the missing offsets. */
  async survey({ scratch, report }: SalvageContext): Promise<void> {
    const { status } = this
    const gaps: string[] = []
    let [found, next] = [0, status.firstOffset]
    const reach = (offset: number): void => {
      if (offset > next && gaps.length <= GAPS_MAX)
        gaps.push(gaps.length === GAPS_MAX ? 'others' : `${next} to ${offset - 1}`)
    }
    for await (const { key, value } of scratch.rows('stream', {
      start: segmentKey(this.#name, 0),
      end: headKey(this.#name),
    })) {
      if (!isBlock(parseKey(key).rest)) continue
      for (const offset of decodeBlock(value).offsets.filter((each) => each >= next)) {
        reach(offset)
        next = offset + 1
        if (offset < status.nextOffset) found++
      }
    }
    reach(status.nextOffset)
    const absent = gaps.length === 0 ? '' : ` (absent offsets: ${gaps.join(', ')})`
    if (found < status.messages)
      report('missing', `${status.messages - found} of the ${status.messages} messages in ${this.#label}${absent}`)
    else if (this.#isHeadLost || next > status.nextOffset)
      report('uncertain', `${this.#label} may have had messages from offset ${next} on${absent}`)
    else if (found > status.messages)
      report('uncertain', `${found - status.messages} purged messages have returned to ${this.#label}`)
    status.nextOffset = Math.max(status.nextOffset, next)
  }

  read({ start, messagesMax, bytesMax }: PartitionRead): PartitionPage {
    const { firstOffset, nextOffset } = this.status
    const records: StreamRecord[] = []
    const page = { records, next: Math.max(start, firstOffset), done: false, examinedMs: null, firstOffset, nextOffset }
    const from = withNumber(segmentPartKey(this.#name, this.#segment, SEGMENT_PART.block), page.next + 1)
    let bytes = 0
    for (const { key, value } of rowsOf(this.#reader.cursor({ start: from, end: partitionEnd(this.#name) }))) {
      const { rest } = parseKey(key)
      if (!isBlock(rest) || numberOf(key) <= page.next) continue
      this.#segment = rest.readUIntBE(1, NUMBER_BYTES)
      const { timeMs, offsets, messages } = decodeBlock(Buffer.from(value))
      for (const [at, offset] of offsets.entries()) {
        if (offset < page.next) continue
        records.push({ partition: this.#number, offset, timeMs, message: readMessage(messages[at]!) })
        page.next = offset + 1
      }
      bytes += value.length
      if (records.length >= messagesMax || bytes >= bytesMax) return page
    }
    return { ...page, done: true }
  }
}
