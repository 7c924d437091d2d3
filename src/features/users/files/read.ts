import { EMQX_ACL, isEmqxAcl } from '../../../auth/emqx-acl.ts'
import { splitUserName, validateTenant } from '../../../auth/identity.ts'
import { isMosquittoAcl } from '../../../auth/mosquitto-acl.ts'
import { BrokerError } from '../../../base/errors.ts'
import { jsonSizeProblem } from '../../../base/io/heap-limits.ts'
import { isMapping } from '../../../base/options/mapping.ts'
import { validateUserInput } from '../user-input.ts'
import { CsvTable } from './csv.ts'
import {
  type Fields,
  type FileUser,
  fieldsOf,
  type HashContext,
  type HashOptions,
  refuse,
  toUser,
  warningsOf,
} from './fields.ts'
import type { UserFormat } from './formats.ts'
import { type Chunks, invalidLine, LINE_CHARS_MAX, type Line, readLines } from './lines.ts'

export interface ReadOptions extends HashOptions {
  /** The format of the file of users. By default it is detected from the content. */
  format?: UserFormat | undefined
  /** Skips password hashes, so that a file of generated secrets, which has both, yields its passwords. */
  ignoreHashes?: boolean | undefined
  /** The node's `plugins.tenantFromUser`. If it is false, a `/` is an ordinary character of a name. */
  tenantFromUser?: boolean | undefined
  /** Skips unknown columns and fields instead of refusing the file. */
  ignoreUnknown?: boolean | undefined
  /** Whether users without a password get a generated secret. */
  generate?: boolean | undefined
}

/** A valid user, with its place in the file for messages, such as `Line 7`. */
export interface UserRow {
  place: string
  user: FileUser
  warnings: string[]
  /** True for a row of a CSV file, where a footer or a comment has the same form as a user. */
  isCsv?: boolean
  /** True if the file gave a login, from which the tenant has already been split. */
  isLogin?: boolean
}

/**
 * A CSV file can have lines before its header row, such as a title or Excel's `sep=;`. This is the maximum number of
 * such lines.
 */
const TITLE_LINES_MAX = 20
/** Maximum length of a line that holds one user. */
const ROW_CHARS_MAX = 64 * 1024
const ARRAY_BATCH = 500
/** The usual mistakes in JSON that was written by hand. */
const JSON_MISTAKES: readonly [RegExp, string][] = [
  [/['‘’“”„]/, 'use straight double quotes'],
  [/\/[/*]|#/, 'remove the comment'],
  [/,\s*(?:[\]}]|$)/, 'remove the trailing comma'],
  [/\}\s*\{/, 'a comma or a line break is missing between two objects'],
]

/**
 * Reads a file of users as a stream, in batches. Throws INVALID_ARGUMENT at the first problem, with its line number and
 * without any password or hash. Only a JSON array is held in memory as a whole.
 */
export async function* readUsers(chunks: Chunks, given: ReadOptions = {}): AsyncGenerator<UserRow[]> {
  const options: ReadOptions & HashContext = { ...given }
  let format: UserFormat | 'array' | null = null
  let table: CsvTable | null = null
  /** The first lines of a CSV file, until there are enough to choose the header. */
  let head: Line[] = []
  let array = ''
  for await (let lines of readLines(chunks)) {
    if (format === null) {
      // Detect the file's format from its first line that is not a comment.
      const first = lines.findIndex(({ text }) => !isComment(text))
      options.pbkdf2Line ??= findPbkdf2Setting(first < 0 ? lines : lines.slice(0, first))
      if (first < 0) continue
      lines = lines.slice(first)
      if (isEmqxAcl(lines[0]!.text)) throw invalidLine(lines[0]!.number, EMQX_ACL)
      format = detectFormat(lines[0]!.text.trim(), options.format)
    }
    const fence = lines.find(({ text }) => /^```\w*\s*$/.test(text))
    if (fence) throw invalidLine(fence.number, 'remove the Markdown code fence')
    if (format === 'array') {
      for (const { text } of lines) array += `${text}\n`
      if (array.length > LINE_CHARS_MAX)
        refuse(`A JSON array may have at most ${LINE_CHARS_MAX} characters: use JSON Lines`)
      continue
    }
    const long = lines.find(({ text }) => text.length > ROW_CHARS_MAX)
    if (long) throw invalidLine(long.number, `it is longer than ${ROW_CHARS_MAX} characters`)
    if (format !== 'csv') {
      const read = format === 'jsonl' ? readJsonLine : readMosquittoLine
      const rows = rowsOf(lines, ({ text }) => (isComment(text) ? null : read(text, options)), options)
      yield format === 'jsonl' ? rows : rows.map((row) => Object.assign(row, { isLogin: true }))
      continue
    }
    if (table === null) {
      head = head.concat(lines)
      if (head.length <= TITLE_LINES_MAX) continue
      ;[table, lines] = findHeader(head, options)
    }
    yield csvRows(table, lines, options)
  }
  if (format === 'csv' && table === null) yield csvRows(...findHeader(head, options), options)
  if (format === 'array') yield* readArray(array, options)
}

/**
 * Finds the header of a CSV file, and returns the lines that follow it. It is the first line with a name column. A line
 * with only that one cell, such as `User`, is a title if a header with more columns follows. Sets `options.pbkdf2Line`
 * if a title names that algorithm.
 */
function findHeader(lines: Line[], options: ReadOptions & HashContext): [CsvTable, Line[]] {
  const head = lines.slice(0, TITLE_LINES_MAX + 1)
  const counts = head.map(({ text }) => CsvTable.countTitles(text))
  const first = counts.findIndex(({ known }) => known > 0)
  if (first < 0) refuseHeader(head)
  const wider = counts[first]!.all === 1 ? counts.findIndex(({ known }) => known > 1) : -1
  const index = Math.max(first, wider)
  const { number, text } = head[index]!
  options.pbkdf2Line ??= findPbkdf2Setting(head.slice(0, index))
  return [at(`Line ${number}`, () => CsvTable.fromHeader(text, options.ignoreUnknown)), lines.slice(index + 1)]
}

/** Returns the number of the first line with a setting such as `name = pbkdf2` or `algorithm: pbkdf2`. */
function findPbkdf2Setting(lines: readonly Line[]): number | undefined {
  return lines.find(({ text }) => /(?:algorithm|name|hash)["\s]{0,8}[:=,;]["\s]{0,8}pbkdf2/i.test(text))?.number
}

function csvRows(table: CsvTable, lines: Line[], options: ReadOptions): UserRow[] {
  const cells = table.split(lines)
  return rowsOf(lines, (_, index) => table.read(cells[index]!), options).map((row) =>
    Object.assign(row, { isCsv: true }),
  )
}

function detectFormat(text: string, given: UserFormat | undefined): UserFormat | 'array' {
  if ((given ?? 'jsonl') === 'jsonl' && /^\[\s*(?:$|[{\]])/.test(text)) return 'array'
  if (given !== undefined) return given
  if (/^[^:"]+:\s*(?:\$\w[\w-]*|pbkdf2\w*)\$/i.test(text)) return 'mosquitto'
  return text.startsWith('{') ? 'jsonl' : 'csv'
}

function isComment(text: string): boolean {
  return text.trimStart().startsWith('#')
}

function rowsOf(lines: Line[], read: (line: Line, index: number) => Fields | null, options: ReadOptions): UserRow[] {
  return lines.flatMap((line, index) => rowOf(`Line ${line.number}`, () => read(line, index), options) ?? [])
}

function rowOf(place: string, read: () => Fields | null, options: ReadOptions): UserRow | null {
  return at(place, () => {
    const fields = read()
    if (fields === null) return null
    if (options.ignoreHashes) fields.passwordHash = undefined
    const user = toUser(fields, options)
    if (user.tenant !== undefined) validateTenant(user.tenant)
    validateUserInput(user)
    return { place, user, warnings: warningsOf(fields, user, options.generate) }
  })
}

/**
 * Parses a `NAME:HASH` line of a mosquitto password file. The name may include a tenant: `acme/alice` is the user
 * `alice` of tenant `acme`, as in a login.
 */
function readMosquittoLine(text: string, { tenantFromUser = true }: ReadOptions): Fields {
  const colon = text.indexOf(':')
  const passwordHash = text.slice(colon + 1).trim()
  if (colon < 0 || passwordHash === '') refuse('expected NAME:HASH')
  const name = text.slice(0, colon).trim()
  if (!tenantFromUser || !name.includes('/')) return { name, passwordHash }
  const { tenant, user } = splitUserName(name)
  validateTenant(tenant)
  return { tenant, name: user, passwordHash }
}

function readJsonLine(text: string, options: ReadOptions): Fields {
  return readObject(parseJson(text.trim(), 'expected one JSON object per line'), options)
}

function* readArray(text: string, options: ReadOptions): Generator<UserRow[]> {
  const items = parseJson(text, 'The file begins like a JSON array, but is not valid JSON') as unknown[]
  for (let start = 0; start < items.length; start += ARRAY_BATCH) {
    yield items
      .slice(start, start + ARRAY_BATCH)
      .map((item, index) => rowOf(`Item ${start + index + 1}`, () => readObject(item, options), options)!)
  }
}

function readObject(value: unknown, { ignoreUnknown }: ReadOptions): Fields {
  if (!isMapping(value)) refuse('expected a JSON object')
  const values = Object.values(value)
  return Object.fromEntries(
    fieldsOf(Object.keys(value), 'field', ignoreUnknown).map((field, index) => [field, values[index]]),
  )
}

/**
 * Parses JSON, and reports `problem` if it is malformed. The error message of `JSON.parse` is not used, because it
 * quotes the text, which may contain a password.
 */
function parseJson(text: string, problem: string): unknown {
  const tooLarge = jsonSizeProblem(text)
  if (tooLarge !== null) refuse(`Cannot read the JSON: ${tooLarge}`)
  try {
    return JSON.parse(text)
  } catch {
    // Empty the strings first, so that their content is not taken for syntax.
    const syntax = text.replace(/"(?:[^"\\\n]|\\.){0,1000}"/g, '""')
    const cause = JSON_MISTAKES.find(([pattern]) => pattern.test(syntax))?.[1]
    return refuse(cause === undefined ? problem : `${problem}: ${cause}`)
  }
}

/** Prefixes the message of a validation error with its place in the file. */
function at<Result>(place: string, work: () => Result): Result {
  try {
    return work()
  } catch (error) {
    if (!(error instanceof BrokerError)) throw error
    return refuse(`${place}: ${error.message.replace(/^Invalid/, 'invalid')}`)
  }
}

function refuseHeader(head: readonly Line[]): never {
  const text = head.map((line) => line.text).join('\n')
  if (
    head.slice(1).some((line) => /^\s*(?:\[\s*$|\[?\s*\{\s*")/.test(line.text)) &&
    !head[0]!.text.startsWith('users:')
  ) {
    throw invalidLine(head[0]!.number, 'remove the text before the JSON')
  }
  if (head.every((line) => /^[^\s:,;]+:\S+$/.test(line.text))) {
    refuse('The file has NAME:PASSWORD lines without hashes: run `mosquitto_passwd -U` on it, or write it as CSV')
  }
  if (isMosquittoAcl(text)) refuse('The file is a mosquitto ACL file, which has no users: import the password file')
  if (/^(?:users:\s*$|- name:)/m.test(text)) {
    refuse('The file is YAML, which only plugins.auth: file reads: import CSV, JSON Lines or a mosquitto password file')
  }
  return refuse(
    'The file is not JSON Lines or a mosquitto password file, and has no CSV header with a "name" column, such as name,password,roles',
  )
}
