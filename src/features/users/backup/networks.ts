/**
 * A backup names the table of a user or role that has the limit `networks` differently. An older release would restore
 * such a row without its limit, but it refuses a table that it does not know.
 */

import { asBuffer } from '../../../base/bytes/binary.ts'
import { isMapping } from '../../../base/options/mapping.ts'
import { jsonFields } from '../../../base/text/json.ts'
import type { RowRecord } from '../../backup/format/index.ts'

export function limitedTable(table: string): string {
  return `network-limited-${table}`
}

export function toBackupRow(row: RowRecord): RowRecord {
  // Searching first avoids parsing millions of users.
  const isLimited = asBuffer(row.value).includes('"networks"') && isNetworkLimited(row)
  return isLimited ? { ...row, table: limitedTable(row.table) } : row
}

export function toStoredRow(row: RowRecord): RowRecord {
  const table = ['users', 'roles'].find((name) => row.table === limitedTable(name))
  return table === undefined ? row : { ...row, table }
}

/** False for a malformed value, which the restore refuses when it validates the row. */
function isNetworkLimited({ value }: RowRecord): boolean {
  const { limits } = jsonFields(value)
  return isMapping(limits) && limits.networks !== undefined
}
