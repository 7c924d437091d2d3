/**
 * How streams are stored in the cluster metadata. Both sections hold a {@link CatalogRecord} as JSON.
 *
 *     streams           <tenant>/<name>   a stream
 *     streams-deleted   <id>              a tombstone: a deleted stream whose routes and partitions may still exist
 */

import { isMapping } from '../../base/options/mapping.ts'
import { jsonOrNull } from '../../base/text/json.ts'
import { FORMER_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import type { CatalogKind } from '../../kv/catalog/kind.ts'
import type { Stream } from '../contract.ts'

export { keyOf } from '../../kv/catalog/kind.ts'

export const STREAMS_SECTION = 'streams'
export const TOMBSTONES_SECTION = 'streams-deleted'

export interface CatalogRecord extends Stream {
  /** Filters of earlier versions whose routes may still exist. Empty unless the state is `starting`. */
  removedFilters: readonly string[]
}

const STATES: readonly unknown[] = ['starting', 'recording', 'restoring'] satisfies Stream['state'][]

export const STREAM_KIND: CatalogKind<CatalogRecord> = {
  noun: 'stream',
  section: STREAMS_SECTION,
  tombstones: TOMBSTONES_SECTION,
  limit: 'streamsMax',
  formerDefaults: { retentionBytes: FORMER_SIZE_LIMIT },
  encode: encodeRecord,
  decode: decodeRecord,
}

export function encodeRecord(record: CatalogRecord): Uint8Array {
  const { tenant, name, id, version, createdMs, state, filters, retentionMs, retentionBytes, partitions } = record
  const { declaredBy, removedFilters, restoredFrom, areLimitsChosen } = record
  const identity = { tenant, name, id, version, createdMs, state }
  const definition = { filters, retentionMs, retentionBytes, partitions }
  const upkeep = { declaredBy, removedFilters, restoredFrom, areLimitsChosen }
  return Buffer.from(JSON.stringify({ ...identity, ...definition, ...upkeep }))
}

/** Returns null if this release cannot read the record. */
export function decodeRecord(value: Uint8Array): CatalogRecord | null {
  const record = jsonOrNull(value)
  if (!isMapping(record) || !STATES.includes(record.state)) return null
  const { tenant, name, id, version, createdMs, retentionMs, retentionBytes, partitions } = record
  const isValid =
    areTexts([tenant, name, id, record.restoredFrom ?? '']) &&
    [version, createdMs, retentionMs, retentionBytes, partitions].every(Number.isFinite) &&
    [record.filters, record.declaredBy, record.removedFilters].every(areTexts)
  return isValid ? (record as unknown as CatalogRecord) : null
}

function areTexts(list: unknown): boolean {
  return Array.isArray(list) && list.every((item) => typeof item === 'string')
}
