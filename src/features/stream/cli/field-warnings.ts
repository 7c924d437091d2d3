/** The warnings that close a query of fields: which values were missing or no numbers, and what was probably meant. */

import { nearest } from '../../../base/text/nearest.ts'
import { shellQuote } from '../../../base/text/shell-quote.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { CommandError } from '../../../command/exit.ts'
import { printFailure } from '../../../command/report-error.ts'
import { PayloadFields, valueAt } from '../../../domain/payload/fields.ts'
import { tryReadJson } from '../../../domain/payload/json.ts'
import { isId } from '../../../domain/payload/numbers.ts'
import { type Field, type FieldRow, type FieldTotals, type Gap, isReservedName } from '../../../stream/index.ts'
import type { RowTally } from './row-tally.ts'
import type { SelectionFlags } from './selection.ts'
import { formatCount } from './tables.ts'

/** Limits on the fields that a hint takes from a payload. */
const LISTED_MAX = 12
const SEARCHED_MAX = 1_000
const DEPTH_MAX = 4
const KEY_LENGTH_MAX = 64

const GAP_WARNINGS: Record<Gap, string> = {
  expired: 'the stream deleted its oldest messages during the query, so the earliest rows may be incomplete',
  lost: 'the stream has lost messages in this time range, as after flockmq recover. The rows cover the others',
}

/** A value in a payload that is no object or array, with a name that selects it. */
interface Leaf {
  name: string
  key: string
  value: unknown
}

export async function warnOfFields(stream: string, flags: SelectionFlags, tally: RowTally): Promise<void> {
  for (const gap of tally.gaps) printFailure(`warning: ${GAP_WARNINGS[gap]}`)
  const { lastWithMessages: last, messages } = tally
  if (last === null) return
  const hasIntervals = !('values' in last)
  let sample: Promise<string | null> | undefined
  for (const [index, totals] of tally.totals.entries()) {
    const field = tally.fields[index]!
    const counts = describeCounts(totals, hasIntervals)
    if (counts === '') continue
    if (totals.missing + totals.invalid < messages || tally.held.has(index)) {
      printFailure(`warning: field ${field.name} was ${counts} of ${formatCount(messages)}`)
      continue
    }
    const never = `warning: field ${field.name} never had a ${hasIntervals ? 'number' : 'value'}`
    if (field.source === 'payload') sample ??= fetchPayload(stream, flags, last)
    const payload = field.source === 'payload' ? await sample : null
    const hint = typeof payload === 'string' ? hintFor(field, payload) : null
    printFailure(`${never}: it was ${counts} of ${formatCount(messages)}${hint === null ? '' : `. ${hint}`}`)
  }
}

function describeCounts({ missing, invalid, truncated }: FieldTotals, hasIntervals: boolean): string {
  const counts = [
    ['missing', missing],
    [hasIntervals ? 'not a number' : 'in a payload too large to parse', invalid],
    ['truncated', truncated],
  ] as const
  return counts.flatMap(([what, count]) => (count === 0 ? [] : `${what} in ${count}`)).join(' and ')
}

/** Returns the text of a message of the row's topic from the row's time on. The output is complete, so a failure is null. */
async function fetchPayload(name: string, flags: SelectionFlags, { topic, time }: FieldRow): Promise<string | null> {
  try {
    const { messages } = await apiRequest(flags, 'GET /tenants/{tenant}/streams/{name}/messages', {
      to: 'read a stream',
      params: { tenant: flags.tenant, name },
      query: { filter: topic, from: time, limit: 1 },
    })
    return messages[0]?.payload ?? null
  } catch (error) {
    if (error instanceof CommandError) return null
    throw error
  }
}

/** Compares a field that never had a value with one payload, and suggests what to write instead. */
export function hintFor(field: Field, payload: string): string | null {
  if (field.source !== 'payload' || payload.trim() === '') return null
  const isWhole = field.path.length === 0
  const reader = new PayloadFields([field.path, []])
  reader.load(payload)
  const value = reader.value(0)
  if (Number.isNaN(reader.number(0, false)) && Number.isFinite(reader.number(0, true)))
    return 'Add --convert to count booleans, ON, OFF and numbers in quotes, or --steps to weight them by time too'
  if (typeof value === 'string' && isId(value)) return 'It is an id, which is listed without --every'
  const json = tryReadJson(payload)?.value
  if (!isContainer(json)) {
    if (Number.isFinite(reader.number(1, false)))
      return isWhole ? null : 'The payload is a bare number: use --fields payload'
    return isWhole
      ? 'The payload is text. A number has a decimal point and no unit, as in 21.5'
      : 'The payload is not a JSON object: --fields payload shows it'
  }
  const own = valueAt(json, field.path)
  if (typeof own === 'string') return 'It is a string, which is listed without --every'
  const leaves = leavesOf(json, '', 1, []).filter(({ value }) => value !== null)
  if (own === null || leaves.length === 0) return null
  const guess = own === undefined ? guessAmong(leaves, field.name, field.path.at(-1)!) : undefined
  if (guess !== undefined) return `Did you mean ${shellQuote(guess)}?`
  const names = leaves.slice(0, LISTED_MAX).map(({ name }) => name)
  return `One payload has these: --fields ${shellQuote(names.join(','))}${leaves.length > LISTED_MAX ? ' and more' : ''}`
}

/** Finds a mistyped or shortened name, or the same key at another depth. */
function guessAmong(leaves: readonly Leaf[], name: string, key: string): string | undefined {
  const close = nearest(
    key,
    leaves.map((leaf) => leaf.key),
  )
  const isShortened = (leaf: Leaf) => key.length >= 3 && leaf.key.toLowerCase().startsWith(key.toLowerCase())
  return (
    leaves.find((leaf) => leaf.key === name) ??
    leaves.find((leaf) => leaf.key === close) ??
    leaves.find(isShortened)
  )?.name
}

function leavesOf(container: Record<string, unknown>, prefix: string, depth: number, leaves: Leaf[]): Leaf[] {
  for (const [key, value] of Object.entries(container)) {
    if (leaves.length === SEARCHED_MAX) break
    if (key.length > KEY_LENGTH_MAX) continue
    const name = nameOf(prefix, key, Array.isArray(container))
    if (!isContainer(value)) leaves.push({ name, key, value })
    else if (depth < DEPTH_MAX) leavesOf(value, name, depth + 1, leaves)
  }
  return leaves
}

/** Returns the shortest name that selects a member. A member such as `time` needs `payload.`, or it means the message's. */
function nameOf(prefix: string, key: string, isIndex: boolean): string {
  if (isIndex) return `${prefix || 'payload'}[${key}]`
  if (!/^[\p{L}\p{N}_-]+$/u.test(key)) return `${prefix || 'payload'}${key.includes('"') ? `['${key}']` : `["${key}"]`}`
  if (prefix !== '') return `${prefix}.${key}`
  return isReservedName(key) ? `payload.${key}` : key
}

function isContainer(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null
}
