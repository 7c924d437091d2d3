import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Reader } from './coprocessor.ts'

/** Collects the findings of an offline integrity check. */
export interface VerifyReport {
  /** Reports corruption in the record at `key`, or in the range as a whole if `key` is null. */
  damage(key: Uint8Array | null, reason: string): void
  /**
   * The integrity check counts each tenant's stored records by kind. This adds `by` to the count for the kind `what`.
   */
  count(tenant: string, what: string, by?: number): void
  /** Reports progress of the integrity check: one more stored record was read. */
  step(): void
}

/**
 * Calls `visit` for every record in key order. An exception from `visit` is reported as corruption of that record. A
 * read error ends the scan and is reported once.
 */
export function visitRecords(
  reader: Reader,
  report: VerifyReport,
  visit: (key: Uint8Array, value: Uint8Array) => void,
): void {
  const cursor = reader.cursor()
  let last: Uint8Array | null = null
  try {
    for (;;) {
      if (!advance(() => cursor.next(), last, report)) return
      last = cursor.key.slice()
      report.step()
      attempt(last, report, () => visit(last!, cursor.value))
    }
  } finally {
    cursor.close()
  }
}

/** Throws unless `condition` holds. Inside {@link attempt} or {@link visitRecords}, this reports corruption. */
export function demand(condition: unknown, reason: string): asserts condition {
  if (!condition) throw new BrokerError('STORAGE_FAILED', reason)
}

/** Runs a check and reports any exception as corruption of the record at `key`. */
export function attempt(key: Uint8Array | null, report: VerifyReport, work: () => void): void {
  try {
    work()
  } catch (error) {
    report.damage(key, errorMessage(error))
  }
}

function advance(next: () => boolean, last: Uint8Array | null, report: VerifyReport): boolean {
  try {
    return next()
  } catch (error) {
    report.damage(last, `The records after this one cannot be read: ${(error as Error).message}`)
    return false
  }
}
