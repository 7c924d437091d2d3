import type { Write } from '../engine/engine.ts'
import type { Reader } from '../range/coprocessor.ts'
import type { RecordAppend, RecordCommand, RecordKey, RecordPage, RecordTable, RecordWriteResult } from './contract.ts'
import { RECORD_LIMITS } from './limits.ts'
import { scanRecords } from './scan.ts'
import { countKey, numberValue, readNumber, readNumbers, recordKey, recordValue, revisionKey } from './schema.ts'

const SEQUENCE_DIGITS = 16

/**
 * Computes the storage writes for one Raft command that changes users, bans or similar records. It is deterministic and
 * performs no writes itself.
 * @param seeksOldest whether a log's oldest entry is found by its number. All replicas must agree on this.
 */
export function applyRecordCommand(
  command: RecordCommand,
  reader: Reader,
  seeksOldest = false,
): { writes: Write[]; result: RecordWriteResult } {
  const batch = new RecordBatch(reader)
  const conflicts: number[] = []
  if (command.type === 'append-records') {
    append(command, reader, batch, seeksOldest)
  } else {
    const versions = readNumbers(reader, command.writes.map(recordKey))
    for (const [index, write] of command.writes.entries()) {
      const version = versions[index]!
      if (write.expected !== undefined && write.expected !== version) conflicts.push(index)
      else batch.set(write, write.value, version > 0)
    }
    if (conflicts.length > 0 && !command.skipConflicts) {
      return { writes: [], result: { version: batch.revision, conflicts } }
    }
    if (command.countMax !== undefined && batch.exceeds(command.countMax)) {
      return { writes: [], result: { version: batch.revision, conflicts, isOverLimit: true } }
    }
  }
  const writes = batch.finish()
  return { writes, result: { version: batch.revision + Number(writes.length > 0), conflicts } }
}

/**
 * Appends entries to append-only logs in the record store, such as the audit log. A log with more than `keep` entries
 * loses its oldest ones. At most two are deleted per new entry, so a log shrinks gradually after `keep` is lowered.
 */
function append(
  { entries, keep }: RecordCommand & { type: 'append-records' },
  reader: Reader,
  batch: RecordBatch,
  seeksOldest: boolean,
): void {
  const logs = new Map<string, RecordAppend[]>()
  for (const entry of entries) {
    const id = `${entry.table}\0${entry.tenant}`
    if (!logs.has(id)) logs.set(id, [])
    logs.get(id)!.push(entry)
  }
  for (const added of logs.values()) {
    const { table, tenant } = added[0]!
    const kept = added.slice(-keep)
    const count = readNumber(reader, countKey(table, tenant))
    const last = lastSequence(reader, added[0]!, count < keep ? count : null)
    let sequence = last
    for (const { value } of kept) {
      const key = { table, tenant, name: nameOf(++sequence) }
      batch.set(key, value, readNumber(reader, recordKey(key)) > 0)
    }
    const excess = count + kept.length - keep
    if (excess <= 0) continue
    const limit = Math.min(excess, 2 * kept.length, RECORD_LIMITS.pageMax)
    // A scan from the start would pass the engine's tombstones of all trimmed entries. Only a log with gaps needs it.
    const has = (number: number) => reader.get(recordKey({ table, tenant, name: nameOf(number) })) !== undefined
    const trimmed = last - count
    const after = seeksOldest && !has(trimmed) && has(trimmed + 1) ? { tenant, name: nameOf(trimmed) } : null
    for (const old of scanRecords(reader, { table, tenant, after, limit }).records) batch.set(old, null, true)
  }
}

/** Returns the number of a log's newest entry, or 0. It tries `likely` first, because a backward scan is much slower. */
function lastSequence(reader: Reader, { table, tenant }: RecordAppend, likely: number | null): number {
  const numberOf = ({ records }: RecordPage) => Number.parseInt(records[0]?.name ?? '', 10) || 0
  if (likely !== null) {
    const after = likely === 0 ? null : { tenant, name: nameOf(likely - 1) }
    const page = scanRecords(reader, { table, tenant, after, limit: 1 })
    if (page.next === null && numberOf(page) === likely) return likely
  }
  return numberOf(scanRecords(reader, { table, tenant, reverse: true, limit: 1 }))
}

function nameOf(sequence: number): string {
  return String(sequence).padStart(SEQUENCE_DIGITS, '0')
}

/**
 * Collects the storage writes of one Raft command that changes users, bans or similar records. It also keeps the stored
 * record counts and the revision number up to date.
 */
class RecordBatch {
  /** The revision of the stored users, bans and similar records before this command is applied. */
  readonly revision: number
  readonly #reader: Reader
  readonly #writes: Write[] = []
  /**
   * The net change that this command makes to the number of records (added minus deleted), by table and then by tenant.
   */
  readonly #added = new Map<RecordTable, Map<string, number>>()

  constructor(reader: Reader) {
    this.#reader = reader
    this.revision = readNumber(reader, revisionKey)
  }

  set(record: RecordKey, value: Uint8Array | null, exists: boolean): void {
    if (value === null && !exists) return
    const key = recordKey(record)
    this.#writes.push(
      value === null ? { type: 'delete', key } : { type: 'put', key, value: recordValue(this.revision + 1, value) },
    )
    const tenants = this.#added.get(record.table) ?? new Map<string, number>()
    tenants.set(record.tenant, (tenants.get(record.tenant) ?? 0) + Number(value !== null) - Number(exists))
    this.#added.set(record.table, tenants)
  }

  /** Whether the batch raises the number of a tenant's records in a table above `countMax`. */
  exceeds(countMax: number): boolean {
    return [...this.#added].some(([table, tenants]) =>
      [...tenants].some(
        ([tenant, added]) => added > 0 && readNumber(this.#reader, countKey(table, tenant)) + added > countMax,
      ),
    )
  }

  finish(): Write[] {
    if (this.#writes.length === 0) return this.#writes
    const changes: { key: Uint8Array; added: number }[] = []
    for (const [table, tenants] of this.#added) {
      let total = 0
      for (const [tenant, added] of tenants) {
        if (added !== 0) changes.push({ key: countKey(table, tenant), added })
        total += added
      }
      if (total !== 0) changes.push({ key: countKey(table), added: total })
    }
    const counts = readNumbers(
      this.#reader,
      changes.map(({ key }) => key),
    )
    for (const [index, { key, added }] of changes.entries()) {
      const count = counts[index]! + added
      this.#writes.push(count <= 0 ? { type: 'delete', key } : { type: 'put', key, value: numberValue(count) })
    }
    this.#writes.push({ type: 'put', key: revisionKey, value: numberValue(this.revision + 1) })
    return this.#writes
  }
}
