import { compareBytes } from '../engine/bytes.ts'
import type { Reader } from '../range/coprocessor.ts'
import { demand, type VerifyReport, visitRecords } from '../range/verify.ts'
import { kindOfKey } from '../records/schema.ts'
import { RecordVerifier } from '../records/verify.ts'
import type { Setting } from './contract.ts'
import { readRecord, readTotals, recordsStart, totalsKey } from './schema.ts'

/**
 * Verifies the range that stores the cluster's metadata. Every record must decode, and no setting may have a higher
 * revision number than the range as a whole.
 * @param verifySetting throws if the service that owns a setting cannot read its value
 */
export function verifyMeta(reader: Reader, report: VerifyReport, verifySetting?: (setting: Setting) => void): void {
  const { revision } = readTotals(reader.get(totalsKey))
  const records = new RecordVerifier(reader, report)
  visitRecords(reader, report, (key, value) => {
    if (kindOfKey(key) !== null) return records.visit(key, value)
    if (compareBytes(key, totalsKey) === 0) return
    demand(
      compareBytes(key, recordsStart) >= 0,
      'Corrupt cluster metadata: a stored key is outside the key space of metadata records',
    )
    const change = readRecord(key, value)
    if (change.type !== 'setting') return
    demand(
      change.setting.version <= revision,
      "Corrupt cluster metadata: a setting's version is higher than the latest metadata revision",
    )
    verifySetting?.(change.setting)
  })
  records.finish()
}
