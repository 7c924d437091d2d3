import { ERRORS } from '../base/errors.ts'
import { maskTokens } from '../rpc/access/token-masking.ts'

/** A warning or an error, without the text that could hold a payload or a password. */
export interface LogEntry {
  /** In ISO 8601 format. */
  time: string
  level: string
  msg: string
  [field: string]: unknown
}

const ENTRIES_MAX = 300
/** Maximum entries with the same message, so that a storm of one warning does not displace the others. */
const REPEATS_MAX = 20
const TEXT_CHARS_MAX = 1_000
const FRAMES_MAX = 10
const OMITTED = '[omitted]'

/** A line with one of these fields may repeat what a plugin or another system has said about a message or a login. */
const FOREIGN_SOURCES = ['connector', 'plugin', 'provider', 'rule', 'sink']
/** The text fields that are kept in such a line. */
const IDENTIFIERS = [...FOREIGN_SOURCES, 'tenant', 'clientId', 'topic', 'event', 'type', 'call', 'code']

/** Keeps the latest warnings and errors for a support bundle, wherever the log itself goes. */
export class RecentLog {
  /** Oldest first. */
  readonly entries: LogEntry[] = []

  add(entry: LogEntry): void {
    const { entries } = this
    const repeats = entries.filter(({ msg }) => msg === entry.msg)
    if (repeats.length >= REPEATS_MAX) entries.splice(entries.indexOf(repeats[0]!), 1)
    if (entries.push(entry) > ENTRIES_MAX) entries.shift()
  }
}

export function isWarningOrError(jsonLine: string): boolean {
  return /^\{"level":"(warn|error)"/.test(jsonLine)
}

/** Converts a record of the JSON log. */
export function logEntryOf({ time, level, msg, err, ...fields }: Record<string, unknown>): LogEntry {
  const entry: LogEntry = { time: new Date(time as number).toJSON(), level: String(level), msg: textOf(msg) }
  if ('loggedBy' in fields) return { ...entry, msg: `A plugin has logged a line: ${OMITTED}` }
  const isForeign = FOREIGN_SOURCES.some((name) => name in fields)
  for (const [name, value] of Object.entries(fields)) {
    if (typeof value === 'number' || typeof value === 'boolean' || value === null) entry[name] = value
    // A refused user name is often a password in the wrong field.
    else entry[name] = name === 'user' || (isForeign && !IDENTIFIERS.includes(name)) ? OMITTED : textOf(value)
  }
  if (typeof err === 'object' && err !== null) entry.err = errorOf(err as Record<string, unknown>, isForeign)
  return entry
}

/** An unexpected error may quote any value, as those of `JSON.parse` do. Its stack frames locate it without its message. */
function errorOf({ type, code, message, stack, syscall }: Record<string, unknown>, isForeign: boolean): object {
  const isExpected = !isForeign && (syscall !== undefined || Object.hasOwn(ERRORS, String(code)))
  const frames = String(stack)
    .replace(String(message), '')
    .match(/(?<=^ {4}at ).*:\d+:\d+\)?$/gm)
  return {
    type,
    code: /^[A-Z_\d]{1,64}$/.test(String(code)) ? code : undefined,
    message: isExpected ? textOf(message) : OMITTED,
    stack: isExpected ? undefined : frames?.slice(0, FRAMES_MAX).map(textOf),
  }
}

function textOf(value: unknown): string {
  return maskTokens(typeof value === 'string' ? value : String(JSON.stringify(value))).slice(0, TEXT_CHARS_MAX)
}
