import { BrokerError } from '../../base/errors.ts'
import type { Write } from '../engine/engine.ts'
import { getMany } from '../range/boundary.ts'
import type { Reader } from '../range/coprocessor.ts'
import type {
  RecordKey,
  RecordListener,
  RecordPage,
  RecordReader,
  RecordScan,
  RecordTable,
  StoredRecord,
} from './contract.ts'
import { scanRecords } from './scan.ts'
import { countKey, decodeRecord, decodeRecordKey, kindOfKey, readNumber, recordKey, revisionKey } from './schema.ts'

/**
 * Reads stored records, such as users and roles, from this node's replica of the metadata range, and notifies listeners
 * of changes. It caches nothing.
 */
export class LocalRecords implements RecordReader {
  #reader: Reader | null = null
  readonly #listeners = new Set<RecordListener>()

  get loaded(): boolean {
    return this.#reader !== null
  }

  /**
   * A counter that shows whether the stored records (such as users and roles) have changed. It counts the commands
   * applied by this replica that changed any record.
   */
  get revision(): number {
    return readNumber(this.#open(), revisionKey)
  }

  get(key: RecordKey): StoredRecord | null {
    const value = this.#open().get(recordKey(key))
    return value === undefined ? null : decodeRecord(key, value)
  }

  getMany(keys: readonly RecordKey[]): (StoredRecord | null)[] {
    const values = getMany(this.#open(), keys.map(recordKey))
    return values.map((value, i) => (value === undefined ? null : decodeRecord(keys[i]!, value)))
  }

  scan(scan: RecordScan): RecordPage {
    return scanRecords(this.#open(), scan)
  }

  count(table: RecordTable, tenant?: string): number {
    return readNumber(this.#open(), countKey(table, tenant))
  }

  watch(listener: RecordListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Switches to a newly opened replica, or to none. */
  attach(reader: Reader | null): void {
    this.#reader = reader
    this.invalidate()
  }

  /** Notifies the listeners that any record may have changed. A read that replaces a damaged record does that too. */
  invalidate(): void {
    for (const listener of this.#listeners) listener(null)
  }

  /**
   * Notifies the listeners of the records that an applied log entry has changed. The entry's `writes` must already be
   * visible to reads.
   */
  applied(writes: readonly Write[]): void {
    const changed: RecordKey[] = []
    for (const write of writes) {
      if ('key' in write && kindOfKey(write.key) === 'record') changed.push(decodeRecordKey(write.key))
    }
    if (changed.length > 0) for (const listener of this.#listeners) listener(changed)
  }

  #open(): Reader {
    if (this.#reader !== null) return this.#reader
    throw new BrokerError('UNAVAILABLE', 'This node has not received the cluster metadata yet; try again later')
  }
}
