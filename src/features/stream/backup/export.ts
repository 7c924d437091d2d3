/** Exports streams to a backup: each definition, followed by its messages partition by partition. */

import { BinaryReader, BinaryWriter } from '../../../base/bytes/binary.ts'
import { restOf, struct, TEXT, VARINT, type ValueOf } from '../../../base/bytes/fields.ts'
import { nullIfNotFound } from '../../../base/errors.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { Stream, StreamCatalog, StreamStore } from '../../../stream/index.ts'
import { CURSOR_FORMAT } from '../../backup/cursor.ts'
import { BLOCK_BYTES } from '../../backup/format/index.ts'
import type { ExportStep } from '../../backup/stage.ts'

export interface StreamExportParts {
  catalog: Pick<StreamCatalog, 'get' | 'after'>
  store: Pick<StreamStore, 'status' | 'read'>
}

/** How far a backup has read the streams. */
export type StreamProgress = ValueOf<typeof PROGRESS>
const PROGRESS = struct({
  /** `TENANT/NAME` of the last stream whose definition is in the backup. */
  key: TEXT,
  id: TEXT,
  /** The next offset to read in the first unfinished partition. */
  offset: VARINT,
  /** The end offsets of the unfinished partitions, which are the stream's last ones. Empty if the stream is finished. */
  ends: restOf(VARINT),
})

const READ_MESSAGES_MAX = 4_096

/**
 * Adds the next definition, or the next messages of the current stream. Returns the position at which to continue, or
 * null after the last stream. If a stream is deleted meanwhile, the rest of it is left out.
 */
export async function exportStreams(
  { scope: { tenant, withHistory = true }, position, add }: ExportStep,
  { catalog, store }: StreamExportParts,
): Promise<Uint8Array | null> {
  const progress = position === null ? null : decodeProgress(position.from)
  // The position comes from the caller, so it may only select among the streams that are in the backup's scope.
  const [owner = '', last = ''] = progress?.key.split('/') ?? []
  const named = catalog.get(tenant ?? (owner as TenantId), last)
  const current = named?.tenant === owner && named.id === progress?.id ? named : null
  if (progress && current && progress.ends.length > 0 && progress.ends.length <= current.partitions) {
    return encodeProgress(await addMessages(store, current, progress, add))
  }
  const stream = catalog.after(tenant, progress?.key ?? '')
  if (stream === undefined) return null
  const { id, name, filters, retentionMs, retentionBytes } = stream
  // The stream's partitions may be deleted, or not created yet.
  const status = await store.status(stream, { isExport: true }).catch(nullIfNotFound)
  const nextOffsets = Array.from({ length: stream.partitions }, (_, at) => status?.[at]?.nextOffset ?? 0)
  const definition = { tenant: stream.tenant, name, id, filters: [...filters], retentionMs, retentionBytes }
  add({ type: 'stream', ...definition, nextOffsets, areLimitsChosen: stream.areLimitsChosen ?? null })
  return encodeProgress({ key: keyOf(stream), id, offset: 0, ends: withHistory ? nextOffsets : [] })
}

async function addMessages(
  store: StreamExportParts['store'],
  stream: Stream,
  progress: StreamProgress,
  add: ExportStep['add'],
): Promise<StreamProgress> {
  const { offset: start, ends } = progress
  const read = {
    filter: null,
    start,
    end: ends[0]!,
    messagesMax: READ_MESSAGES_MAX,
    bytesMax: BLOCK_BYTES,
    isExport: true,
  }
  const page = await store.read(stream, stream.partitions - ends.length, read).catch(nullIfNotFound)
  if (page === null) return { ...progress, ends: [] }
  for (const { partition, offset, timeMs, message } of page.records) {
    add({ type: 'streamMessage', partition, offset, timeMs, message })
  }
  return page.done ? { ...progress, offset: 0, ends: ends.slice(1) } : { ...progress, offset: page.next }
}

function keyOf({ tenant, name }: Stream): string {
  return `${tenant}/${name}`
}

export function encodeProgress(progress: StreamProgress): Uint8Array {
  const writer = new BinaryWriter()
  PROGRESS.write(writer, progress)
  return writer.finish()
}

export function decodeProgress(bytes: Uint8Array): StreamProgress {
  return PROGRESS.read(new BinaryReader(bytes, CURSOR_FORMAT))
}
