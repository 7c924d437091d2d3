import { parse } from 'csv-parse/sync'
import { stringify } from 'csv-stringify/sync'
import type { User } from '../../../auth/builtin/records.ts'
import { formatLimitPairs } from '../../../tenant/user-limits.ts'
import { guardFormulas, unguardFormulas } from '../secrets-csv.ts'
import { type Field, type Fields, fieldOf, fieldsOf, formatRoles, refuse } from './fields.ts'
import type { Line } from './lines.ts'

const DELIMITERS = [',', ';', '\t', '|']
/** Maximum number of columns. Reading a row takes time for each column of the header, however short the row is. */
const COLUMNS_MAX = 256

/** The byte order mark makes Excel read the file as UTF-8. */
export const CSV_HEADER = '\uFEFFname,password_hash,roles,disabled,client_id,limits\r\n'

export function formatCsv(users: readonly User[]): string {
  const rows = users.map(({ name, passwordHash, roles, disabled, clientId, limits }) => {
    const cells = [
      name,
      passwordHash ?? '',
      formatRoles(roles),
      String(disabled),
      clientId ?? '',
      formatLimitPairs(limits).join('|'),
    ]
    return cells.map(guardFormulas)
  })
  return stringify(rows, { quoted_match: /^\s|\s$|[;|]/, record_delimiter: '\r\n' })
}

/**
 * Parses the rows of a CSV file according to its header. Each row is one line, because no field contains a line break.
 */
export class CsvTable {
  readonly #delimiter: string
  readonly #titles: readonly string[]
  /** For each CSV column, the field of the user record that it holds. Null if the column has no title. */
  readonly #columns: (Field | null)[]

  private constructor(delimiter: string, titles: readonly string[], ignoreUnknown: boolean) {
    if (titles.length > COLUMNS_MAX) {
      refuse(`the header has ${titles.length} columns, but at most ${COLUMNS_MAX} are allowed: delete the unused ones`)
    }
    const fields = fieldsOf(titles.filter(Boolean), 'column', ignoreUnknown)
    this.#delimiter = delimiter
    this.#titles = titles
    this.#columns = titles.map((title) => (title === '' ? null : fields.shift()!))
  }

  /** Counts the titles in a line, and those that name a field. Both are 0 if the line has no column for the user name. */
  static countTitles(text: string): { all: number; known: number } {
    const titles = splitHeader(text)?.titles.filter(Boolean) ?? []
    return { all: titles.length, known: titles.filter(fieldOf).length }
  }

  /** Returns a parser for the rows under a header, which must have a column for the user name. */
  static fromHeader(text: string, ignoreUnknown = false): CsvTable {
    const { delimiter, titles } = splitHeader(text)!
    return new CsvTable(delimiter, titles, ignoreUnknown)
  }

  /**
   * Splits each line into cells. A malformed line yields null. All lines are first tried in a single parser call, which
   * is much faster than parsing them one by one.
   */
  split(lines: readonly Line[]): (string[] | null)[] {
    const rows = parseRows(lines.map(({ text }) => text).join('\n'), this.#delimiter)
    return rows?.length === lines.length ? rows : lines.map(({ text }) => parseRows(text, this.#delimiter)?.[0] ?? null)
  }

  /**
   * Returns the user fields in one row of the CSV file. Returns null for an empty row, and for a row that repeats the
   * header.
   */
  read(cells: readonly string[] | null): Fields | null {
    if (cells === null) refuse('a quote is not closed, or a cell contains a line break')
    if (cells.every((cell) => cell === '')) return null
    const columns = this.#columns
    if (columns.length > 1 && this.#titles.every((title, index) => cells[index] === title)) {
      return null
    }
    const stray = cells.findIndex((cell, index) => cell !== '' && !columns[index])
    if (stray >= 0) {
      refuse(`cell ${stray + 1} has no column title: quote cells that contain ${JSON.stringify(this.#delimiter)}`)
    }
    const fields: Fields = {}
    for (const [index, field] of columns.entries()) {
      if (field === null) continue
      // Reject a row with missing cells. The file may be truncated, and the user would otherwise be imported without
      // its roles.
      const cell = cells[index] ?? refuse(`the row has ${cells.length} cells, but the header has ${columns.length}`)
      fields[field] = field === 'password' || field === 'salt' ? cell : unguardFormulas(cell)
    }
    return fields
  }
}

function splitHeader(text: string): { delimiter: string; titles: string[] } | null {
  for (const delimiter of DELIMITERS) {
    const titles = parseRows(text, delimiter)?.[0] ?? []
    if (titles.some((title) => fieldOf(title) === 'name')) return { delimiter, titles }
  }
  return null
}

/** Returns null for malformed CSV. The parser's message is dropped, because it quotes cells, which may be passwords. */
export function parseRows(text: string, delimiter: string): string[][] | null {
  try {
    return parse(text, { delimiter, record_delimiter: '\n', trim: true, relax_column_count: true, relax_quotes: true })
  } catch {
    return null
  }
}
