import type { Random } from '../../../../src/base/time/clock.ts'
import { keyAfter } from '../../../../src/kv/engine/bytes.ts'
import type { Bounds, Engine, Family, Write } from '../../../../src/kv/engine/engine.ts'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import type { SimulatedEngine } from '../../simulator/simulated-engine.ts'
import { oneOf } from '../plan.ts'
import { UNREADABLE } from './damaged-engine.ts'
import { PAYLOAD_PREFIX } from './workload.ts'

/** Faults that leave every checksum valid, so that only a comparison of replicas finds them. */
export const SILENT_FAULTS = ['missing record', 'missing span', 'changed record'] as const
export type RecordFault = (typeof SILENT_FAULTS)[number] | 'unreadable record'

export function storedRows(disk: Engine, family: Family, bounds: Bounds = {}): { key: Buffer; value: Buffer }[] {
  return Array.from(rowsOf(disk.cursor(family, bounds)), ({ key, value }) => ({
    key: Buffer.from(key),
    value: Buffer.from(value),
  }))
}

/** Damages a random record of the family. Returns its key, or null if the disk has no suitable record. */
export function damageRecord(disk: SimulatedEngine, family: Family, fault: RecordFault, random: Random): Buffer | null {
  const rows = storedRows(disk, family).filter(
    ({ value }) => fault !== 'changed record' || value.includes(PAYLOAD_PREFIX),
  )
  if (rows.length === 0) return null
  const at = random.below(rows.length)
  const { key, value } = rows[at]!
  if (fault === 'changed record') value[value.indexOf(PAYLOAD_PREFIX)]! ^= 1
  const writes: Record<RecordFault, Write> = {
    'missing record': { type: 'delete', key },
    'missing span': { type: 'deleteRange', start: key, end: keyAfter(oneOf(random, rows.slice(at)).key) },
    'changed record': { type: 'put', key, value },
    'unreadable record': { type: 'put', key, value: UNREADABLE },
  }
  disk.corrupt(family, writes[fault])
  return key
}
