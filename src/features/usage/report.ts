/** Selects rows of usage, as pages or as CSV. */

import { BrokerError } from '../../base/errors.ts'
import { formatUnixMs } from '../../base/time/clock.ts'
import { guardFormulas } from '../users/secrets-csv.ts'
import { type DaySpan, formatDay, parseDay } from './days.ts'
import { positionOf, type UsageReader, type UsageRow } from './reader.ts'
import { tenantAfter } from './records.ts'

const DEFAULT_DAYS = 31
const CHUNK_CHARS = 64 * 1024
const NUMBERS = [
  'messagesIn',
  'bytesIn',
  'messagesOut',
  'bytesOut',
  'connectedSeconds',
  'storedBytes',
  'storedByteHours',
] as const
/** Names that a spreadsheet would turn into a number, a date, a time or a truth value. */
const NOT_TEXT =
  /^([\d.:-]+(e-?\d+|[ap]m)?|true|false|(\d+-?)?(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-?\d+)+)$/i

export interface Selection {
  /** All tenants, if undefined. */
  tenant: string | undefined
  from: string | undefined
  to: string | undefined
  withDeleted: boolean
  checkpoint(): Promise<void>
}

export class UsageReport {
  readonly from: string
  readonly to: string
  readonly #reader: UsageReader
  readonly #selection: Selection
  readonly #span: DaySpan

  constructor(reader: UsageReader, selection: Selection) {
    const given = dayIn('from', selection.from)
    const to = dayIn('to', selection.to) ?? Math.max(reader.kept.to, given ?? 0)
    const from = given ?? Math.max(0, to - DEFAULT_DAYS + 1)
    this.from = formatDay(from)
    this.to = formatDay(to)
    if (from > to) throw new BrokerError('INVALID_ARGUMENT', `"from" (${this.from}) is after "to" (${this.to})`)
    this.#reader = reader
    this.#selection = selection
    this.#span = { from, to }
  }

  async page(after: string | undefined, limit: number): Promise<{ days: UsageRow[]; next: string | null }> {
    const cursor = after ? /^(\d{4}-\d\d-\d\d_(?:\d+|now))_(.+)$/.exec(after) : []
    if (cursor === null) throw new BrokerError('INVALID_ARGUMENT', '"after" must be the "next" of the previous page')
    const [, position = '', first = ''] = cursor
    const days: UsageRow[] = []
    for await (const rows of this.#byTenant(first)) {
      days.push(...rows.filter((row) => row.tenant !== first || positionOf(row) > position))
      if (days.length <= limit) continue
      const last = days[limit - 1]!
      return { days: days.slice(0, limit), next: `${positionOf(last)}_${last.tenant}` }
    }
    return { days, next: null }
  }

  /** No cell needs quotes, because a tenant's name has no comma, quote or space. */
  async *csv(): AsyncGenerator<Uint8Array> {
    let text = `tenant,day,${NUMBERS.join(',')},deletedAt\n`
    for await (const rows of this.#byTenant('')) {
      for (const row of rows) {
        const tenant = NOT_TEXT.test(row.tenant) ? `'${row.tenant}` : guardFormulas(row.tenant)
        const deletedAt = row.deletedAtMs === null ? '' : formatUnixMs(row.deletedAtMs)
        text += `${tenant},${row.day},${NUMBERS.map((name) => row[name]).join(',')},${deletedAt}\n`
      }
      if (text.length < CHUNK_CHARS) continue
      yield Buffer.from(text)
      text = ''
    }
    if (text !== '') yield Buffer.from(text)
  }

  async *#byTenant(first: string): AsyncGenerator<UsageRow[]> {
    const { tenant: only, withDeleted, checkpoint } = this.#selection
    const { records } = this.#reader
    let tenant = only ?? (first || tenantAfter(records, ''))
    while (tenant !== null) {
      yield this.#reader.rows(tenant, this.#span).filter(({ deletedAtMs }) => withDeleted || deletedAtMs === null)
      await checkpoint()
      tenant = only === undefined ? tenantAfter(records, tenant) : null
    }
  }
}

function dayIn(name: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  const day = parseDay(text)
  if (day !== null && day >= 0) return day
  const message = `"${name}" must be a date from 1970 on, such as 2027-01-31, not ${JSON.stringify(text.slice(0, 40))}`
  throw new BrokerError('INVALID_ARGUMENT', message)
}
