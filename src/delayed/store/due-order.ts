import type { TenantId } from '../../domain/ids.ts'
import { compareBytes, keyAfter, laterStart } from '../../kv/engine/bytes.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { CIVIL_DUE, dueMsOf, type Head, ID_BYTES, PART, parseKey, partKey, withDueMs } from './schema.ts'

/** The lowest id with a civil due time. */
export const FIRST_CIVIL_ID = withDueMs(new Uint8Array(ID_BYTES), CIVIL_DUE)

/** Returns the due time of an id in cluster time. `offsetMs` is how far civil time is ahead of cluster time. */
export function clusterDueMs(id: Uint8Array, offsetMs: number): number {
  const dueMs = dueMsOf(id)
  return dueMs < CIVIL_DUE ? dueMs : Math.max(0, dueMs - CIVIL_DUE - offsetMs)
}

/** Yields a tenant's messages in due order, beginning after the id `after`. A value is valid until the next step. */
export function* inDueOrder(
  reader: Pick<Reader, 'cursor'>,
  tenant: TenantId,
  { from, civilFrom }: Head,
  offsetMs: number,
  after: Uint8Array | null = null,
): Generator<{ id: Uint8Array; value: Uint8Array }> {
  if (from === null) return
  const key = (id: Uint8Array | undefined) => partKey(tenant, PART.message, id)
  const orderOf = (id: Uint8Array) => withDueMs(id, Math.min(clusterDueMs(id, offsetMs), CIVIL_DUE - 1))
  const startOf = (first: Uint8Array, base: number, shiftMs: number) => {
    if (after === null) return key(first)
    const dueMs = Math.max(0, Math.min(clusterDueMs(after, offsetMs) + shiftMs, CIVIL_DUE - 1))
    return key(laterStart(first, keyAfter(withDueMs(after, base + dueMs))))
  }
  const bounds = []
  if (dueMsOf(from) < CIVIL_DUE) bounds.push({ start: startOf(from, 0, 0), end: key(FIRST_CIVIL_ID) })
  if (civilFrom) bounds.push({ start: startOf(civilFrom, CIVIL_DUE, offsetMs), end: partKey(tenant, PART.message + 1) })
  const cursors = bounds.map((each) => reader.cursor(each))
  try {
    const step = (at: number) => (cursors[at]?.next() ? parseKey(cursors[at].key).suffix : null)
    const ids = [step(0), step(1)]
    while (ids[0] || ids[1]) {
      const at = !ids[1] || (ids[0] && compareBytes(orderOf(ids[0]), orderOf(ids[1])) <= 0) ? 0 : 1
      yield { id: ids[at]!, value: cursors[at]!.value }
      ids[at] = step(at)
    }
  } finally {
    for (const cursor of cursors) cursor.close()
  }
}
