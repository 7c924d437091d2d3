/** `streams read` with `--fields` or `--every`. The node computes the rows, and this prints them as they arrive. */
import { fstatSync } from 'node:fs'
import { usageError } from '../../../command/exit.ts'
import { Progress } from '../../../command/progress.ts'
import { formatJson } from '../../../command/table.ts'
import { type FieldRow, FieldsCsv, parseFields } from '../../../stream/index.ts'
import { FieldQuery } from './field-query.ts'
import { warnOfFields } from './field-warnings.ts'
import { printPages } from './print.ts'
import { RowTally } from './row-tally.ts'
import type { ReadFlags } from './selection.ts'
import { formatCount } from './tables.ts'

export async function readFields(name: string, flags: ReadFlags): Promise<void> {
  const hasIntervals = flags.every !== undefined
  if (hasIntervals && flags.last !== undefined)
    throw usageError('--last cannot be used with --every: select the newest intervals with --from, as in --from -24h')
  const fields = parseFields(flags.fields ?? 'payload')
  const names = fields.map((field) => field.name)
  const tally = new RowTally(fields)
  const csv = flags.csv ? new FieldsCsv(fields, flags) : null
  const format = csv ? (rows: readonly FieldRow[]) => csv.rows(rows) : jsonLinesOf(names)
  const header = csv?.header() ?? ''
  await printPages(pagesOf(name, flags, tally, format), header, flags.last !== undefined)
  await warnOfFields(name, flags, tally)
}

/** Yields each batch of rows as one text, and an empty page at the end, so that even no rows get their header. */
async function* pagesOf(
  name: string,
  flags: ReadFlags,
  tally: RowTally,
  format: (rows: readonly FieldRow[]) => string,
): AsyncGenerator<string[]> {
  const isReversed = flags.last !== undefined
  const progress = new Progress(!process.stderr.isTTY)
  // A program at the end of a pipe, such as less or jq, takes over the terminal once it has rows.
  const output = fstatSync(process.stdout.fd)
  const sharesTerminal = !isReversed && (output.isFIFO() || output.isSocket())
  const query = new FieldQuery(name, flags, tally, ({ fraction, messages }) => {
    if (sharesTerminal && tally.rows > 0) return
    progress.update(() => `${Math.floor(100 * fraction)}%: read ${formatCount(messages)}`)
  })
  try {
    for await (const rows of query.batches()) {
      if (process.stdout.isTTY || sharesTerminal) progress.end()
      yield [format(isReversed ? rows.toReversed() : rows)]
    }
  } finally {
    progress.end()
  }
  yield []
}

/** Returns a formatter that puts each field under its name, beside the row's own keys, as in `jq .temp.mean`. */
function jsonLinesOf(names: readonly string[]): (rows: readonly FieldRow[]) => string {
  const objectOf = (row: FieldRow) => {
    const hasValues = 'values' in row
    const line: Record<string, unknown> = Object.assign(Object.create(null), { time: row.time, topic: row.topic })
    if (!hasValues) line.messages = row.messages
    for (const [index, name] of names.entries()) {
      // A payload's `messages` gives way to the count of an interval.
      if (hasValues) line[name] = row.values[index]
      else line[name === 'messages' ? 'payload.messages' : name] = row.fields[index]
    }
    return line
  }
  return (rows) => rows.map((row) => formatJson(objectOf(row))).join('')
}
