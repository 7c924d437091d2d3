import { BrokerError } from '../../base/errors.ts'
import { keyOf } from '../../kv/catalog/kind.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { decodeRecord, STREAMS_SECTION, TOMBSTONES_SECTION } from '../../stream/catalog/records.ts'
import type { Stream, StreamRef } from '../../stream/contract.ts'
import { decodeBlock, decodePage } from '../../stream/store/block.ts'
import { streamCoprocessor } from '../../stream/store/coprocessor.ts'
import { query, type Results } from '../../stream/store/queries.ts'
import { KEEP_ALL } from '../../stream/store/reconcile.ts'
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
  partitionName,
  partitionsIn,
  SEGMENT_PART,
  statusOf,
  streamOf,
} from '../../stream/store/schema.ts'
import { named } from '../backup/format/index.ts'
import type { KeySpaceSalvage, SalvageContext } from '../salvage.ts'
import type { StreamExportParts } from './backup/export.ts'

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
    const { reader, reconcile, report } = context
    const namesOf = (stream: StreamRef) =>
      Array.from({ length: stream.partitions }, (_, at) => partitionName(stream, at))
    const labels = new Map<string, string>()
    for (const stream of streams) {
      for (const [at, name] of namesOf(stream).entries())
        labels.set(name, `partition ${at} of ${named('stream', stream.name, stream.tenant)}`)
    }
    await reconcile((key) => labels.get(parseKey(key).name) ?? null)
    for (const name of streams.filter(({ state }) => state === 'recording').flatMap(namesOf)) {
      if (headOf(reader, name) === null)
        report('uncertain', `${labels.get(name)} may have had messages from offset 0 on`)
    }
    const store: StreamExportParts['store'] = {
      status: async (stream) => namesOf(stream).map((name) => statusOf(headOf(reader, name) ?? createHead())),
      async read(stream, number, read) {
        // At time 0, no message is hidden for its age: the head's retention may be outdated.
        const request = { type: 'read', name: partitionName(stream, number), read, prefetch: null } as const
        const page = query(request, reader, { nowMs: 0, boundary: {} }) as Results['read']
        if (page === null) throw new BrokerError('NOT_FOUND', 'The partition is lost or deleted')
        return { ...page, records: decodePage(page.records, number), done: page.next >= page.nextOffset }
      },
    }
    return { streams: { catalog: catalogOf(streams), store } }
  },
}

/** A salvage exports all tenants, and continues only after a stream that it has exported. */
function catalogOf(streams: readonly Stream[]): StreamExportParts['catalog'] {
  const sorted = streams.toSorted((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1))
  const indexes = new Map(sorted.map((stream, index) => [keyOf(stream), index]))
  return {
    get: (tenant, name) => sorted[indexes.get(keyOf({ tenant, name })) ?? -1] ?? null,
    after: (_, key) => sorted[(indexes.get(key) ?? -1) + 1],
  }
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
      ...KEEP_ALL,
    }
    standIns.set(id, { id, version: 1, createdMs: 0, state: 'recording', declaredBy: [], ...definition })
  }
  return [...defined, ...standIns.values()]
}
