import { splitUserName, validateTenant } from '../../../auth/identity.ts'
import { BrokerError } from '../../../base/errors.ts'
import { jsonSizeProblem } from '../../../base/io/heap-limits.ts'
import { validateUserInput } from '../user-input.ts'
import { CsvTable } from './csv.ts'
import { type Fields, type FileUser, fieldsOf, refuse, toUser } from './fields.ts'
import type { SaltPosition, UserFormat } from './formats.ts'
import { type Chunks, invalidLine, LINE_CHARS_MAX, type Line, readLines } from './lines.ts'

export interface ReadOptions {
  /** The format of the file of users. By default it is detected from the content. */
  format?: UserFormat | undefined
  saltPosition?: SaltPosition | undefined
  /** Skips unknown columns and fields instead of refusing the file. */
  ignoreUnknown?: boolean | undefined
}

/** A valid user, with its place in the file for messages, such as `Line 7`. */
export interface UserRow {
  place: string
  user: FileUser
}

/**
 * A CSV file can have lines before its header row, such as a title or Excel's `sep=;`. This is the maximum number of
 * such lines.
 */
const TITLE_LINES_MAX = 20
/** Maximum length of a line that holds one user. */
const ROW_CHARS_MAX = 64 * 1024
const ARRAY_BATCH = 500

/**
 * Reads a file of users as a stream, in batches. Throws INVALID_ARGUMENT at the first problem, with its line number and
 * without any password or hash. Only a JSON array is held in memory as a whole.
 */
export async function* readUsers(chunks: Chunks, options: ReadOptions = {}): AsyncGenerator<UserRow[]> {
  let format: UserFormat | 'array' | null = null
  let table: CsvTable | null = null
  let titleLines = 0
  let array = ''
  for await (let lines of readLines(chunks)) {
    if (format === null) {
      // Detect the file's format from its first line that is not a comment.
      const first = lines.findIndex(({ text }) => !isComment(text))
      if (first < 0) continue
      lines = lines.slice(first)
      format = detectFormat(lines[0]!.text.trim(), options.format)
    }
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
      yield rowsOf(lines, ({ text }) => (isComment(text) ? null : read(text, options)), options)
      continue
    }
    while (table === null && lines.length > 0) {
      const { number, text } = lines.shift()!
      table = at(`Line ${number}`, () => CsvTable.fromHeader(text, options.ignoreUnknown))
      if (table === null && ++titleLines > TITLE_LINES_MAX) refuseHeader()
    }
    if (table === null) continue
    const cells = table.split(lines)
    yield rowsOf(lines, (_, index) => table!.read(cells[index]!), options)
  }
  if (format === 'csv' && table === null) refuseHeader()
  if (format === 'array') yield* readArray(array, options)
}

/** Detects a user that a file lists twice. */
export class SeenUsers {
  static readonly USERS_MAX = 5_000_000
  readonly #keys = new Set<string>()

  add(tenant: string, { place, user }: UserRow): void {
    const key = `${tenant}/${user.name}`
    if (this.#keys.has(key)) refuse(`${place}: the user "${user.name}" is listed twice`)
    if (this.#keys.size === SeenUsers.USERS_MAX)
      refuse(`A file may have at most ${SeenUsers.USERS_MAX} users: split it`)
    this.#keys.add(key)
  }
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

function rowOf(place: string, read: () => Fields | null, { saltPosition }: ReadOptions): UserRow | null {
  return at(place, () => {
    const fields = read()
    if (fields === null) return null
    const user = toUser(fields, saltPosition)
    if (user.tenant !== undefined) validateTenant(user.tenant)
    validateUserInput(user)
    return { place, user }
  })
}

/**
 * Parses a `NAME:HASH` line of a mosquitto password file. The name may include a tenant: `acme/alice` is the user
 * `alice` of tenant `acme`, as in a login.
 */
function readMosquittoLine(text: string): Fields {
  const colon = text.indexOf(':')
  const passwordHash = text.slice(colon + 1).trim()
  if (colon < 0 || passwordHash === '') refuse('expected NAME:HASH')
  const name = text.slice(0, colon).trim()
  if (!name.includes('/')) return { name, passwordHash }
  const { tenant, user } = splitUserName(name)
  validateTenant(tenant)
  return { tenant, name: user, passwordHash }
}

function readJsonLine(text: string, options: ReadOptions): Fields {
  return readObject(parseJson(text, 'expected one JSON object per line'), options)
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
  if (typeof value !== 'object' || value === null || Array.isArray(value)) refuse('expected a JSON object')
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
    return refuse(problem)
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

function refuseHeader(): never {
  return refuse(
    'The file is not JSON Lines or a mosquitto password file, and has no CSV header with a "name" column, such as name,password,roles',
  )
}
