/** Classifies and describes PostgreSQL's errors. The codes are SQLSTATEs. */
import type { DatabaseError } from 'pg'

export type ServerError = DatabaseError & { code: string }

/**
 * The server's own state: connection, transaction state, deadlock or serialization, resources, locks, shutdown or
 * timeout, I/O, corruption, and an exhausted sequence.
 */
const OUTAGE = /^(08|25|40|53|55|57|58|XX00[12]|2200H)/
/** Transaction id wraparound shares its code with values that are too large. */
const WRAPAROUND = /^GetNew(TransactionId|MultiXactId)$/
/** The routines with which a user's function raises an error. Its code, message and fields can be anything. */
const RAISED = /^exec_stmt_(raise|assert)$|^(PLy|plperl|pltcl)_/
/** The codes whose messages name only objects: constraints, check options, privileges, and the length of a type. */
const QUOTES_NO_VALUE = /^(23|44|42501|22001|22012)/
/** What is shown in place of the other messages, by code or class. */
const CONDITIONS: Readonly<Record<string, string>> = {
  '22003': 'a number is out of range',
  '22008': 'a date or time is out of range',
  '22021': "a character is not valid in the database's encoding",
  '22P02': 'invalid input syntax',
  '22P05': "a character does not exist in the database's encoding",
  '22': 'invalid data',
  '42601': 'syntax error',
  '42703': 'a column does not exist',
  '42883': 'a function or operator does not exist',
  '42P01': 'a table does not exist',
  '54': 'a value or an index entry is too large',
  P0002: 'a query returned no row',
}

export function asServerError(error: unknown): ServerError | null {
  return error instanceof Error && 'severity' in error ? (error as ServerError) : null
}

/** Whether the error says that no row could be written now. */
export function isOutage({ code, routine = '', severity }: ServerError): boolean {
  return severity === 'FATAL' || (!RAISED.test(routine) && (OUTAGE.test(code) || WRAPAROUND.test(routine)))
}

/** Whether the row has no partition, or a trigger that routes rows has no table for it. */
export function isMissingPartition({ routine, code }: ServerError): boolean {
  return routine === 'ExecFindPartition' || code === '42P01'
}

/** Whether this server's `jsonb` may have refused valid JSON, because of the database's encoding or a small stack. */
export function isJsonLimit({ code }: ServerError): boolean {
  return code === '22P05' || code === '54001' || code === '0A000'
}

/** Whether two errors come from the same check. */
export function isSameFailure(a: ServerError, b: ServerError): boolean {
  const fields = ['code', 'routine', 'constraint', 'column'] as const
  return fields.every((field) => a[field] === b[field]) && functionOf(a) === functionOf(b)
}

/** Whether the message may quote a value of a row. The fields `detail`, `hint` and `where` always may. */
export function mayQuoteValues(error: ServerError): boolean {
  return RAISED.test(error.routine ?? '') || !(isOutage(error) || QUOTES_NO_VALUE.test(error.code))
}

/** Describes an error without any value of a row, so that it can be logged. */
export function describeServerError(error: ServerError): string {
  const { code, routine = '', message } = error
  const condition = CONDITIONS[code] ?? CONDITIONS[code.slice(0, 2)] ?? 'an error occurred'
  const cause = RAISED.test(routine) ? 'a trigger or function raised an exception' : condition
  return `${mayQuoteValues(error) ? cause : message}${functionOf(error)} (SQLSTATE ${code})`
}

/** Names the trigger function that failed. It is the last line of the context, whose other lines can quote values. */
function functionOf({ where = '' }: ServerError): string {
  const [, place] = /(?:^|\n)PL\/pgSQL function ([^\n(]{1,130}\([\w ,]*\) line \d+) at [\w ]+$/.exec(where) ?? []
  return place === undefined ? '' : ` in ${place}`
}
