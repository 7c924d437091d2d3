import type { Result } from '../../../api-client/client.ts'
import { apiRequestTo } from '../../../cli/api-client.ts'
import { EXIT, usageError } from '../../../cli/exit.ts'
import { printFailure } from '../../../cli/report-error.ts'
import { formatJson } from '../../../cli/table.ts'
import { targetOf } from '../../../cli/target.ts'
import { CsvDialect } from '../../../stream/index.ts'
import { CSV_COLUMNS, formatCsvRow } from './csv.ts'
import { printPages } from './print.ts'
import { readFields } from './read-fields.ts'
import { needingRelease, type ReadFlags, zoneOf } from './selection.ts'
import { warnOfMissingZones, ZONE_OPTION_ADVICE } from './times.ts'

type Page = Result<'GET /tenants/{tenant}/streams/{name}/messages'>

const PAGE_MESSAGES = 1_000

/** Prints a stream's messages, their fields or their statistics, oldest first. */
export async function readStream(name: string, given: ReadFlags): Promise<number> {
  if (given.every === undefined && (given.steps || given.convert))
    throw usageError('--steps and --convert apply to statistics: add an interval, as in --every 1h')
  const zone = zoneOf(given)
  if (zone === undefined) warnOfMissingZones([given.from, given.to], ZONE_OPTION_ADVICE)
  const flags = zone === undefined ? given : { ...given, timeZone: zone.name }
  if ((flags.fields ?? flags.every) !== undefined) {
    await needingRelease('--fields and --every', () => readFields(name, flags))
  } else {
    const csv = flags.csv ? new CsvDialect(flags) : null
    const print = () => printPages(pagesOf(name, flags, csv), csv?.header(CSV_COLUMNS) ?? '', flags.last !== undefined)
    await needingRelease(zone === undefined ? null : '--time-zone', print)
  }
  return EXIT.ok
}

/** Yields the formatted messages of each page. With `--last`, the newest come first. */
async function* pagesOf(name: string, flags: ReadFlags, csv: CsvDialect | null): AsyncGenerator<string[]> {
  const { tenant, filter, from, to, timeZone, last } = flags
  const target = targetOf(flags)
  const order = last === undefined ? 'oldest' : 'newest'
  let hasGap = false
  let left = last ?? flags.limit ?? Number.POSITIVE_INFINITY
  for (let after: string | null = ''; after !== null && left > 0; ) {
    const page: Page = await apiRequestTo(target, 'GET /tenants/{tenant}/streams/{name}/messages', {
      to: 'read a stream',
      params: { tenant, name },
      query: { filter, from, to, timeZone, order, after, limit: Math.min(PAGE_MESSAGES, left) },
    })
    yield page.messages.map((message) => (csv ? formatCsvRow(message, csv) : formatJson(message)))
    left -= page.messages.length
    after = page.next
    hasGap ||= page.gap === true
  }
  if (hasGap)
    printFailure('warning: messages expired or were lost before they were read, so the output may be incomplete')
}
