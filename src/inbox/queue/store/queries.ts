import type { Scan } from '../../../kv/engine/engine.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import type { InboxRef } from '../../store/command.ts'
import { PART_DEAD, PART_ENTRY, partStart, sequenceKey, sequenceOf } from '../../store/schema.ts'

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

function entriesScan(request: EntriesQuery): Scan {
  const { key, incarnation, from, to, limit, bytesMax } = request
  const prefix = partStart(key, incarnation, request.isDead ? PART_DEAD : PART_ENTRY)
  return { start: sequenceKey(prefix, from), end: sequenceKey(prefix, to + 1), keysMax: limit, bytesMax }
}

function readEntries(request: EntriesQuery, reader: Reader): EntriesResult {
  const { to, limit, bytesMax } = request
  const sequences: number[] = []
  const values: Uint8Array[] = []
  let bytes = 0
  const cursor = reader.cursor(entriesScan(request))
  try {
    while (cursor.next()) {
      const sequence = sequenceOf(cursor.key)
      sequences.push(sequence)
      values.push(Buffer.from(cursor.value))
      bytes += cursor.value.length
      if (sequences.length >= limit || bytes >= bytesMax)
        return { type: 'entries', sequences, values, examined: sequence }
    }
  } finally {
    cursor.close()
  }
  return { type: 'entries', sequences, values, examined: to }
}
