import { restoreRoute, storedRoutes } from '../../dist/index.ts'
import { isStreamInbox, parseStreamInbox, streamInbox } from '../../domain/stream-inbox.ts'
import { NO_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import { restoreSetting, settingsOf } from '../../kv/mend/metadata.ts'
import { settingBounds } from '../../kv/meta/schema.ts'
import { ROUTE_OPTIONS } from '../../stream/catalog/changes.ts'
import { type CatalogRecord, decodeRecord, encodeRecord, keyOf, STREAMS_SECTION } from '../../stream/catalog/records.ts'
import { KEEP_ALL } from '../../stream/store/reconcile.ts'
import { decodeHead, headKey, partitionName } from '../../stream/store/schema.ts'

/** A stream's definition and its routes imply each other, so either is rebuilt from the other. */
export function restoreStreams(mend: Mend): void {
  if (mend.lost('cluster', settingBounds(STREAMS_SECTION, '')).length > 0) restoreDefinitions(mend)
  if (mend.lost('dist').length === 0) return
  for (const { value } of settingsOf(mend, STREAMS_SECTION)) {
    const stream = decodeRecord(value)
    if (stream?.state !== 'recording') continue
    const receiver = { kind: 'inbox', inbox: streamInbox(stream), options: ROUTE_OPTIONS } as const
    for (const filter of stream.filters)
      restoreRoute(mend, { tenant: stream.tenant, filter, receiver, incarnation: stream.version })
  }
}

function restoreDefinitions(mend: Mend): void {
  const streams = new Map<string, CatalogRecord>()
  for (const { tenant, filter, receiver, incarnation } of storedRoutes(mend)) {
    if (receiver.kind !== 'inbox' || !isStreamInbox(receiver.inbox)) continue
    const stream = { tenant, ...parseStreamInbox(receiver.inbox) }
    const head = mend.read('stream', headKey(partitionName(stream, 0)), decodeHead)
    streams.set(keyOf(stream), {
      ...stream,
      version: Math.max(incarnation, head?.version ?? 0),
      createdMs: mend.nowMs,
      state: 'recording',
      filters: [...(streams.get(keyOf(stream))?.filters ?? []), filter],
      ...(head?.version
        ? {
            retentionMs: head.retentionMs,
            retentionBytes: Math.min(NO_SIZE_LIMIT, head.retentionBytes * stream.partitions),
          }
        : KEEP_ALL),
      declaredBy: [],
      removedFilters: [],
    })
  }
  for (const [name, stream] of streams)
    restoreSetting(mend, { section: STREAMS_SECTION, name, value: encodeRecord(stream) })
}
