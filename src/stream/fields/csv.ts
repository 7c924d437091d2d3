/** Formats CSV for spreadsheets. The node's download and the CLI both use it. */
import { stringify } from 'csv-stringify/sync'
import { unframed } from '../../domain/payload/json.ts'
import { DECIMAL } from '../../domain/payload/numbers.ts'
import type { Field } from './names.ts'
import type { FieldRow, FieldValue, Gap } from './rows.ts'

/**
 * The places where a spreadsheet could start a formula: the start of a cell, and after a character that it may take for
 * a delimiter. A comma is not among them, because the cell is then quoted. JSON such as `[1,-2]` thus stays intact.
 */
const FORMULA = /(?<=^|[;|\t\r\n])(?=(?:[^\S\t\r\n]|")*[=+\-@＝＋－＠])/g
/** Quotes protect no comma if a file with semicolons is split at commas. A negative number in JSON is harmless. */
const FORMULA_AFTER_COMMA = /(?<=,)(?=(?:[^\S\t\r\n]|")*[=+\-@＝＋－＠])(?! *-[\d.]+(?:e[+-]?\d+)? *(?:[,\]]|$))/gi
const NUMBER = /^[+-]?\d+(\.\d+)?(e[+-]?\d+)?$/i
/** These would end a cell early in some programs, or command a terminal. */
const CONTROL = /[^\P{Cc}\t\r\n]/gu
const STATISTICS = ['count', 'min', 'mean', 'max', 'last', 'missing', 'invalid'] as const
const GAP_NOTES: Record<Gap, string> = {
  expired: 'the stream deleted its oldest messages during the download',
  lost: 'the stream has lost messages in this time range',
}

type Cell = string | number | null

export interface CsvOptions {
  /** The default is a semicolon with decimal commas, and otherwise a comma. */
  delimiter?: 'comma' | 'semicolon' | undefined
  decimalComma?: boolean | undefined
}

/** The delimiter and the decimal separator of a file. */
export class CsvDialect {
  readonly #delimiter: string
  readonly #hasDecimalComma: boolean

  constructor({ decimalComma = false, delimiter = decimalComma ? 'semicolon' : 'comma' }: CsvOptions = {}) {
    this.#delimiter = delimiter === 'comma' ? ',' : ';'
    this.#hasDecimalComma = decimalComma
  }

  /** A file with semicolons is meant for a spreadsheet, and Excel recognizes UTF-8 only by a byte order mark. */
  header(columns: string[]): string {
    return (this.#delimiter === ';' ? '\uFEFF' : '') + this.format([columns])
  }

  /** Formats rows, each with a final newline. Users' text must have passed {@link text}. Null is an empty cell. */
  format(rows: Cell[][]): string {
    return stringify(rows, { delimiter: this.#delimiter, quoted_match: /^\s|\s$|[;|\t\r]/ })
  }

  /** Inserts an apostrophe before each formula. A signed number is left alone, so that it can be plotted. */
  text(cell: string): string {
    if (NUMBER.test(cell)) return cell
    const guarded = cell.replaceAll(FORMULA, "'")
    return this.#delimiter === ',' ? guarded : guarded.replaceAll(FORMULA_AFTER_COMMA, "'")
  }

  number(value: number | null): Cell {
    return this.#hasDecimalComma && value !== null ? String(value).replace('.', ',') : value
  }

  /** Like {@link text}, but a number gets the decimal separator, because a spreadsheet reads it as a number anyway. */
  payload(cell: string): string {
    const bare = this.#hasDecimalComma ? unframed(cell).trim() : ''
    return bare.includes('.') && DECIMAL.test(bare) ? bare.replace('.', ',') : this.text(cell)
  }
}

/** The CSV of a query of fields. */
export class FieldsCsv {
  readonly #fields: readonly Field[]
  readonly #dialect: CsvDialect
  readonly #columns: string[]

  constructor(fields: readonly Field[], query: CsvOptions & { every?: string; steps?: boolean }) {
    this.#fields = fields
    this.#dialect = new CsvDialect(query)
    const statistics = query.steps ? [...STATISTICS, 'held_ms'] : STATISTICS
    const columns =
      query.every === undefined
        ? fields.map(({ name }) => (name === 'time_iso' ? 'payload.time_iso' : name))
        : ['messages', ...fields.flatMap(({ name }) => statistics.map((statistic) => `${name}_${statistic}`))]
    this.#columns = ['time', 'topic', ...columns.map((name) => this.#dialect.text(escaped(name))), 'time_iso']
  }

  header(): string {
    return this.#dialect.header(this.#columns)
  }

  rows(rows: readonly FieldRow[]): string {
    return this.#dialect.format(rows.map((row) => [clockTime(row.time), ...this.#cellsOf(row), row.time]))
  }

  /** Returns the row that ends a download which left messages out, or nothing. The console looks for it. */
  footer(gaps: ReadonlySet<Gap>): string {
    if (gaps.size === 0) return ''
    const note = `INCOMPLETE: ${Array.from(gaps, (gap) => GAP_NOTES[gap]).join(' and ')}`
    return this.#dialect.format([this.#columns.map((_, at) => (at === 0 ? note : null))])
  }

  #cellsOf(row: FieldRow): Cell[] {
    const cells: Cell[] = [this.#dialect.text(escaped(row.topic))]
    if ('values' in row) return cells.concat(row.values.map((value, at) => this.#cellOf(value, this.#fields[at]!)))
    cells.push(row.messages)
    for (const field of row.fields) {
      for (const statistic of STATISTICS) cells.push(this.#dialect.number(field[statistic]))
      if (field.heldMs !== undefined) cells.push(this.#dialect.number(field.heldMs))
    }
    return cells
  }

  #cellOf(value: FieldValue, { source }: Field): Cell {
    if (typeof value !== 'string') return typeof value === 'boolean' ? String(value) : this.#dialect.number(value)
    return source === 'payload' ? this.#dialect.payload(escaped(value)) : this.#dialect.text(escaped(value))
  }
}

/** Spreadsheets read a time as a date only without the `T`, the milliseconds and the offset. */
function clockTime(iso: string): string {
  return `${iso.slice(0, 10)} ${iso.slice(11, 19)}`
}

/** Writes control characters as JSON does. */
function escaped(text: string): string {
  return text.replace(CONTROL, (each) => `\\u${each.charCodeAt(0).toString(16).padStart(4, '0')}`)
}
