/** Backs up tables of the record store. The released format has one record type, `row`, for all of them. */

import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { NO_BYTES } from '../../../domain/message.ts'
import type { ExportPosition } from '../../../inbox/index.ts'
import {
  RECORD_LIMITS,
  type RecordTable,
  type RecordWrite,
  recordBytes,
  type StoredRecord,
} from '../../../kv/records/index.ts'
import { backupMessage, named, type RecordType, type RowRecord } from '../format/index.ts'
import { isName, valueProblem } from '../format/validation.ts'
import { isWritten, outcomeOf } from '../restore/report.ts'
import {
  type BackupStage,
  type ExportParts,
  type ExportStep,
  invalidRecord,
  ofType,
  positionAt,
  type RestoreStep,
} from '../stage.ts'
import { textOf } from './section.ts'

/** Declares a table. */
export interface TableBackup {
  table: RecordTable
  /** The byte that stands for the table in a cursor. Tables are exported in the order of their codes. */
  code: number
  /** A second name that `toBackup` may give the table, so that an older release refuses the row. */
  alias?: string
  /** Throws if a row is invalid, and otherwise returns its value encoded as the API would store it. */
  check(row: RowRecord): { value: Uint8Array }
  /** Returns the rows for the records of one storage read. Default: {@link rowOf} each. */
  toBackup?(records: readonly StoredRecord[], parts: ExportParts): Promise<RowRecord[]> | RowRecord[]
  /** Returns a checked value without the fields that this cluster cannot store. */
  toStored?(step: RestoreStep, row: RowRecord, value: Uint8Array): Uint8Array
  /** Returns a warning if the row replaces a different stored record without counting as a conflict, or else null. */
  supersedes?(step: RestoreStep, row: RowRecord, stored: StoredRecord): string | null
  /** Returns a further write, if any, that must be committed together with the row. */
  writeWith?(parts: ExportParts, row: RowRecord, replaced: StoredRecord | null): Promise<RecordWrite | null>
}

/** Maximum number of rows that a backup fetches in one storage read. */
const ROWS_MAX = 2_000

const ROW: RecordType<RowRecord> = {
  name: 'row',
  field: 2,
  schema: backupMessage('Row'),
  decode(fields) {
    const { table, tenant, name, value, hasPasswordOfFile } = fields as RowRecord
    const row: RowRecord = { type: 'row', table, tenant, name, value: value.length === 0 ? NO_BYTES : value }
    return typeof hasPasswordOfFile === 'boolean' ? { ...row, hasPasswordOfFile } : row
  },
  label: 'users, roles, tokens and bans',
  describe: ({ table, name, tenant }) => named(table.replace(/s$/, ''), name, tenant),
  problemOf: ({ table, name, value }) =>
    valueProblem(value) ?? (isName(table) && isName(name) ? null : 'an invalid table or name'),
  tenantOf: ({ tenant }) => tenant || null,
  precheck: 'always',
}

/** Returns one stage that restores the rows of all tables, in shared writes, and one for the export of each table. */
export function tableStages(tables: readonly TableBackup[]): BackupStage[] {
  const exports = tables
    .toSorted((a, b) => a.code - b.code)
    .map(
      (declared): BackupStage => ({
        name: declared.table,
        order: 20,
        export: { code: declared.code, read: (step) => exportRows(step, declared) },
      }),
    )
  return [{ name: 'rows', order: 20, types: [ROW], restore: (step) => restoreRows(step, tables) }, ...exports]
}

export function rowOf({ table, tenant, name, value }: StoredRecord): RowRecord {
  return { type: 'row', table, tenant, name, value }
}

async function exportRows(
  { parts, scope, position, add }: ExportStep,
  { table, toBackup }: TableBackup,
): Promise<ExportPosition | null> {
  const [tenant = '', name = ''] = textOf(position).split(/\0(.*)/s)
  const after = position === null ? null : { tenant: scope.tenant ?? tenant, name }
  const { records, next } = parts.records.scan({ table, tenant: scope.tenant ?? undefined, after, limit: ROWS_MAX })
  for (const row of toBackup ? await toBackup(records, parts) : records.map(rowOf)) add(row)
  return positionAt(next && `${next.tenant}\0${next.name}`)
}

async function restoreRows(step: RestoreStep, tables: readonly TableBackup[]): Promise<void> {
  const { parts, options, report } = step
  const { records } = parts
  const rows = ofType(step.records, 'row')
  if (rows.length === 0) return
  await records.sync()
  let writes: RecordWrite[] = []
  let bytes = 0
  const flush = async () => {
    if (writes.length > 0 && (await records.write(writes)).conflicts.length > 0) {
      throw new BrokerError(
        'UNAVAILABLE',
        'Cannot restore users, roles, tokens or bans while another request is changing them: retry',
      )
    }
    writes = []
    bytes = 0
  }
  for (const given of rows) {
    const declared = tables.find(({ table, alias }) => given.table === table || given.table === alias)
    if (declared === undefined) throw invalidRecord(step, given, 'this version has no such table')
    const { table } = declared
    const row = given.table === table ? given : { ...given, table }
    const checked = checkedValue(step, declared, row)
    const value = declared.toStored?.(step, row, checked) ?? checked
    const key = { table, tenant: row.tenant, name: row.name }
    const stored = records.get(key)
    let outcome = outcomeOf(stored, value, options)
    const warning = outcome === 'skipped' && declared.supersedes?.(step, row, stored!)
    if (warning) {
      outcome = 'replaced'
      report.counts.replaced.row++
      report.warn(warning)
    } else report.add(row, outcome)
    if (!isWritten(outcome, options)) continue
    const further = declared.writeWith && (await declared.writeWith(parts, row, stored))
    const added: RecordWrite[] = [{ ...key, value, expected: stored?.version ?? 0 }, ...(further ? [further] : [])]
    const size = added.reduce((sum, each) => sum + recordBytes(each), 0)
    if (writes.length + added.length > RECORD_LIMITS.batchMax || bytes + size > RECORD_LIMITS.batchBytesMax)
      await flush()
    writes.push(...added)
    bytes += size
  }
  await flush()
}

function checkedValue(step: RestoreStep, declared: TableBackup, row: RowRecord): Uint8Array {
  if (row.value.length > RECORD_LIMITS.valueBytesMax || Buffer.byteLength(row.name) > RECORD_LIMITS.nameBytesMax) {
    throw invalidRecord(step, row, 'its name or value is too long')
  }
  try {
    return declared.check(row).value
  } catch (error) {
    // Omit the message of a JSON syntax error. It quotes the record being restored, which may contain a password hash.
    throw invalidRecord(step, row, error instanceof BrokerError ? errorMessage(error) : 'its value is malformed')
  }
}
