import { unreachable } from '../../base/assert.ts'
import type { TenantId } from '../../domain/ids.ts'
import { topicMatches } from '../../domain/topic.ts'
import { compareBytes, earlierEnd } from '../../kv/engine/bytes.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import type { DelayedSummary, DelayedUsage } from '../contract.ts'
import { inDueOrder } from './due-order.ts'
import {
  decodeBatch,
  decodeHead,
  decodeRecord,
  dueMsOf,
  formatId,
  PART,
  parseKey,
  partKey,
  tenantEnd,
} from './schema.ts'

/** A query stops after it has read this many records or bytes, which takes a few ms. */
export const SCAN_ROWS_MAX = 1_000
const SCAN_BYTES_MAX = 1024 * 1024

export type DelayedQuery =
  /** `offsetMs` is how far civil time is ahead of cluster time. Default: 0. */
  | {
      type: 'list'
      tenant: TenantId
      filter: string | null
      after: Uint8Array | null
      limit: number
      offsetMs?: number
    }
  | { type: 'get'; tenant: TenantId; id: Uint8Array }
  | { type: 'has'; tenant: TenantId; ids: readonly Uint8Array[] }
  | { type: 'usage'; tenant: TenantId }
  /** Reads the messages of the batch with this first number. There are none if the batch is finished. */
  | { type: 'batch'; tenant: TenantId; firstNumber: number }
  | { type: 'export'; from: Uint8Array; to: Uint8Array }

export interface Row {
  tenant: TenantId
  id: Uint8Array
  record: Uint8Array
}

export type DelayedQueryResult =
  | { type: 'list'; messages: DelayedSummary[]; next: string | null }
  | { type: 'get' | 'batch'; rows: Row[] }
  | { type: 'has'; found: boolean[] }
  | { type: 'usage'; usage: DelayedUsage }
  /** `next` is the key to continue from, which may be in the next range. */
  | { type: 'export'; rows: Row[]; next: Uint8Array | null }

export function query(request: DelayedQuery, reader: Reader, context: QueryContext): DelayedQueryResult {
  switch (request.type) {
    case 'list':
      return list(request, reader)
    case 'get':
      return { type: 'get', rows: readRows(reader, request.tenant, [request.id]) }
    case 'has': {
      const found = request.ids.map((id) => reader.get(partKey(request.tenant, PART.message, id)) !== undefined)
      return { type: 'has', found }
    }
    case 'usage': {
      const { messages, bytes } = decodeHead(reader.get(partKey(request.tenant, PART.head)))
      return { type: 'usage', usage: { messages, bytes } }
    }
    case 'batch': {
      const batch = decodeBatch(reader.get(partKey(request.tenant, PART.batch)))
      const ids = batch?.firstNumber === request.firstNumber ? batch.ids : []
      return { type: 'batch', rows: readRows(reader, request.tenant, ids) }
    }
    case 'export':
      return exportPage(request, reader, context)
    default:
      return unreachable(request)
  }
}

function readRows(reader: Reader, tenant: TenantId, ids: readonly Uint8Array[]): Row[] {
  return ids.flatMap((id) => {
    const record = reader.get(partKey(tenant, PART.message, id))
    return record === undefined ? [] : [{ tenant, id: new Uint8Array(id), record: new Uint8Array(record) }]
  })
}

function list(request: Extract<DelayedQuery, { type: 'list' }>, reader: Reader): DelayedQueryResult {
  const { tenant, filter, after, limit, offsetMs = 0 } = request
  const head = decodeHead(reader.get(partKey(tenant, PART.head)))
  const messages: DelayedSummary[] = []
  let rows = 0
  let bytes = 0
  let last: string | null = null
  for (const { id, value } of inDueOrder(reader, tenant, head, offsetMs, after)) {
    if (messages.length >= limit || rows++ === SCAN_ROWS_MAX || bytes >= SCAN_BYTES_MAX) {
      return { type: 'list', messages, next: last }
    }
    last = formatId(id)
    bytes += value.length
    const { sender, message: stored } = decodeRecord(value)
    if (filter !== null && !topicMatches(filter, stored.topic)) continue
    const { payload, properties: _, ...message } = stored
    messages.push({ tenant, id: last, dueMs: dueMsOf(id), message, sender, payloadBytes: payload.length })
  }
  return { type: 'list', messages, next: null }
}

function exportPage(
  { from, to }: Extract<DelayedQuery, { type: 'export' }>,
  reader: Reader,
  { boundary }: QueryContext,
): DelayedQueryResult {
  const end = earlierEnd(to, boundary.end)!
  const rows: Row[] = []
  let bytes = 0
  const cursor = reader.cursor({ start: from, end })
  try {
    for (let found = cursor.seek(from), steps = 0; found; steps++) {
      if (steps === SCAN_ROWS_MAX || bytes >= SCAN_BYTES_MAX) {
        return { type: 'export', rows, next: new Uint8Array(cursor.key) }
      }
      const { tenant, part, suffix } = parseKey(cursor.key)
      if (part === PART.message) {
        rows.push({ tenant, id: suffix, record: new Uint8Array(cursor.value) })
        bytes += cursor.value.length
      }
      found = part === PART.marks ? cursor.seek(tenantEnd(tenant)) : cursor.next()
    }
  } finally {
    cursor.close()
  }
  return { type: 'export', rows, next: compareBytes(end, to) < 0 ? end : null }
}
