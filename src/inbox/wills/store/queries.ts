import type { Reader } from '../../../kv/range/coprocessor.ts'
import { NUMBERS_RECORD } from '../../sessions/store/numbers-record.ts'
import { readRecord } from '../../store/records.ts'
import { firingKey } from '../../store/schema.ts'
import { AWAITED_MAX } from './will.ts'

export const WILL_QUERIES = {
  /** Returns a client's oldest wills whose publication is not confirmed, encoded (since 0.7.0). */
  'pending-wills': { read: readPending },
}

type PendingWills = { type: 'pending-wills'; wills: { number: number; value: Uint8Array }[] }

function readPending({ key }: { key: Uint8Array }, reader: Reader): PendingWills {
  const numbers = readRecord(reader, key, NUMBERS_RECORD)?.firing.slice(0, AWAITED_MAX) ?? []
  const wills = numbers.flatMap((number) => {
    const stored = reader.get(firingKey(key, number))
    return stored === undefined ? [] : [{ number, value: Buffer.from(stored) }]
  })
  return { type: 'pending-wills', wills }
}
