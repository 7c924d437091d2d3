/** Formats CSV for spreadsheets. The node's download and the CLI both use it. */
import { stringify } from 'csv-stringify/sync'
import type { FieldRow, FieldValue } from './rows.ts'

/**
 * The places where a spreadsheet could start a formula: the start of a cell, and after a character that it may take for
 * a delimiter. A comma is not among them, because the cell is then quoted. JSON such as `[1,-2]` thus stays intact.
 */
const FORMULA = /(?<=^|[;|\t\r\n])(?=(?:[^\S\t\r\n]|")*[=+\-@＝＋－＠])/g
const NUMBER = /^[+-]?\d+(\.\d+)?(e[+-]?\d+)?$/i
/** These would end a cell early in some programs, or command a terminal. */
const CONTROL = /[^\P{Cc}\t\r\n]/gu
const STATISTICS = ['count', 'min', 'mean', 'max', 'last', 'missing', 'invalid'] as const

type Cell = string | number | null

/** Inserts an apostrophe before each formula. A signed number is left alone, so that it can be plotted. */
export function guardCell(cell: string): string {
  return NUMBER.test(cell) ? cell : cell.replaceAll(FORMULA, "'")
}

/** Formats rows, each with a final newline. Users' text must have passed {@link guardCell}. Null is an empty cell. */
export function formatCsv(rows: Cell[][]): string {
  return stringify(rows, { quoted_match: /^\s|\s$|[;|\t\r]/ })
}

export function fieldsCsvHeader(names: readonly string[], hasIntervals: boolean): string {
  const columns = hasIntervals
    ? ['messages', ...names.flatMap((name) => STATISTICS.map((statistic) => `${name}_${statistic}`))]
    : names.map((name) => (name === 'time_iso' ? 'payload.time_iso' : name))
  return formatCsv([['time', 'topic', ...columns.map(textCell), 'time_iso']])
}

export function fieldsCsvRows(rows: readonly FieldRow[]): string {
  return formatCsv(rows.map((row) => [clockTime(row.time), ...cellsOf(row), row.time]))
}

/** Spreadsheets read a time as a date only without the `T`, the milliseconds and the offset. */
function clockTime(iso: string): string {
  return `${iso.slice(0, 10)} ${iso.slice(11, 19)}`
}

function cellsOf(row: FieldRow): Cell[] {
  const cells: Cell[] = [textCell(row.topic)]
  if ('values' in row) return cells.concat(row.values.map(cellOf))
  cells.push(row.messages)
  for (const field of row.fields) for (const statistic of STATISTICS) cells.push(field[statistic])
  return cells
}

/** Writes control characters as JSON does. */
function textCell(text: string): string {
  return guardCell(text.replace(CONTROL, (each) => `\\u${each.charCodeAt(0).toString(16).padStart(4, '0')}`))
}

function cellOf(value: FieldValue): Cell {
  if (typeof value === 'string') return textCell(value)
  return typeof value === 'boolean' ? String(value) : value
}
