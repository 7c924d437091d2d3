import type { Field, FieldRow, FieldTotals, Gap } from '../../../stream/index.ts'

/** Counts the rows of a query that were printed, for the closing warnings and to continue after an interruption. */
export class RowTally {
  readonly fields: readonly Field[]
  /** Counted from the rows, because the node reports no totals for a query that is cancelled or cut. */
  totals: readonly FieldTotals[]
  readonly gaps = new Set<Gap>()
  rows = 0
  messages = 0
  last: FieldRow | null = null
  /** The last row that counts a message. With steps, others only hold a value. */
  lastWithMessages: FieldRow | null = null
  /** The indexes of the fields that held a value in some row. */
  readonly held = new Set<number>()
  /** The number of rows that have the time of the last one. */
  rowsAtLast = 0

  constructor(fields: readonly Field[]) {
    this.fields = fields
    this.totals = fields.map(({ name }) => ({ name, missing: 0, invalid: 0, truncated: 0 }))
  }

  add(rows: readonly FieldRow[]): void {
    for (const row of rows) {
      this.rowsAtLast = row.time === this.last?.time ? this.rowsAtLast + 1 : 1
      this.last = row
      if ('values' in row || row.messages > 0) this.lastWithMessages = row
      this.rows++
      this.messages += 'values' in row ? 1 : row.messages
      for (const [index, total] of this.totals.entries()) {
        if ('fields' in row && row.fields[index]!.heldMs) this.held.add(index)
        total.missing += 'values' in row ? Number(row.values[index] === null) : row.fields[index]!.missing
        total.invalid += 'values' in row ? 0 : row.fields[index]!.invalid
      }
    }
  }
}
