import { asBuffer } from '../../base/binary.ts'
import type { Reader } from '../range/coprocessor.ts'
import { demand, type VerifyReport } from '../range/verify.ts'
import { countKey, decodeRecord, decodeRecordKey, kindOfKey, readNumber, revisionKey } from './schema.ts'

/**
 * Checks the integrity of the stored records, such as users, roles and bans. Each record must be decodable, and its
 * revision must not be above the store's current revision. The stored counts of records must match the records found.
 */
export class RecordVerifier {
  readonly #reader: Reader
  readonly #report: VerifyReport
  /**
   * For each stored count of records, that count minus the records found so far. All values must be 0 when verification
   * ends. The map key is the count's storage key as latin1 text.
   */
  readonly #unmatched = new Map<string, number>()
  #revision: number | null = null

  constructor(reader: Reader, report: VerifyReport) {
    this.#reader = reader
    this.#report = report
  }

  /** Checks one key and value of the store for records such as users and bans. Throws if they are corrupt. */
  visit(key: Uint8Array, value: Uint8Array): void {
    const kind = kindOfKey(key)
    if (kind === 'count') this.#add(key, readNumber(this.#reader, key))
    if (kind === 'revision') this.#revision = readNumber(this.#reader, revisionKey)
    if (kind !== 'record') return
    const recordKey = decodeRecordKey(key)
    const { table, tenant } = recordKey
    this.#add(countKey(table), -1)
    this.#add(countKey(table, tenant), -1)
    const { version } = decodeRecord(recordKey, value)
    demand(
      version >= 1 && version <= (this.#revision ?? 0),
      `Corrupt cluster metadata: a record in the table "${table}" is newer than the latest revision`,
    )
    if (table === 'users') this.#report.count(tenant, table)
  }

  /**
   * Reports each stored record count that differs from the number of records actually found. Call it after visiting the
   * last key.
   */
  finish(): void {
    for (const [key, difference] of this.#unmatched) {
      if (difference === 0) continue
      const reason = `Corrupt cluster metadata: a stored count differs from the number of records by ${difference}`
      this.#report.damage(Buffer.from(key, 'latin1'), reason)
    }
  }

  #add(key: Uint8Array, count: number): void {
    const text = asBuffer(key).toString('latin1')
    this.#unmatched.set(text, (this.#unmatched.get(text) ?? 0) + count)
  }
}
