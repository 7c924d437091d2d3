import type { Scan } from '../../../kv/engine/engine.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import type { InboxRef } from '../../store/command.ts'
import { PART_DEAD, PART_ENTRY, partStart } from '../../store/schema.ts'
import { rowBounds, storedEntries } from './entry-pack.ts'

export const QUEUE_QUERIES = {
  entries: { read: readEntries, scan: entriesScan },
}

/** Reads up to `limit` queue entries in [from, to]. The result exceeds `bytesMax` by at most one entry. */
export interface EntriesQuery extends InboxRef {
  from: number
  to: number
  limit: number
  bytesMax: number
  /** Reads dead letters instead (since 0.5.0). */
  isDead?: true
}

/** Contains every requested entry up to the sequence number `examined`, encoded. */
type EntriesResult = { type: 'entries'; sequences: number[]; values: Uint8Array[]; examined: number }

function prefixOf({ key, incarnation, isDead }: EntriesQuery): Buffer {
  return partStart(key, incarnation, isDead ? PART_DEAD : PART_ENTRY)
}

/**
 * A row may hold many entries, so the keys bound the scan. The factor allows for gaps, and for the cursor's read-ahead.
 * Dead letters are far apart and never packed, so only their number bounds it.
 */
function entriesScan(request: EntriesQuery): Scan {
  const { from, to, limit, bytesMax, isDead } = request
  const last = isDead ? to : Math.min(to, from + 2 * limit)
  return { ...rowBounds(prefixOf(request), from, last), keysMax: limit, bytesMax }
}

function readEntries(request: EntriesQuery, reader: Reader): EntriesResult {
  const { from, to, limit, bytesMax } = request
  const sequences: number[] = []
  const values: Uint8Array[] = []
  let bytes = 0
  for (const { sequence, value } of storedEntries(reader, prefixOf(request), from, to)) {
    sequences.push(sequence)
    values.push(value)
    bytes += value.length
    if (sequences.length >= limit || bytes >= bytesMax)
      return { type: 'entries', sequences, values, examined: sequence }
  }
  return { type: 'entries', sequences, values, examined: to }
}
