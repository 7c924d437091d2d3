import type { Result } from '../../../api-client/client.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { EXIT, usageError } from '../../../command/exit.ts'
import { apiPages } from '../../../command/pages.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatJson, payloadOf } from '../../../command/table.ts'
import { targetOf } from '../../../command/target.ts'
import { CsvDialect } from '../../../stream/index.ts'
import { printPages } from './print.ts'
import { readFields } from './read-fields.ts'
import { type ReadFlags, zoneOf } from './selection.ts'
import { warnOfMissingZones, ZONE_OPTION_ADVICE } from './times.ts'

type StreamMessage = Result<'GET /tenants/{tenant}/streams/{name}/messages'>['messages'][number]

const PAGE_MESSAGES = 1_000
const CSV_COLUMNS = ['time', 'topic', 'payload', 'encoding', 'qos', 'retain', 'client_id', 'partition', 'offset']
const BINARY = /[^\P{Cc}\t\r\n]/u

/** Prints a stream's messages, their fields or their statistics, oldest first. */
export async function readStream(name: string, given: ReadFlags): Promise<number> {
  if (given.every === undefined && (given.steps || given.convert))
    throw usageError('--steps and --convert apply to statistics: add an interval, as in --every 1h')
  const zone = zoneOf(given)
  if (zone === undefined) warnOfMissingZones([given.from, given.to], ZONE_OPTION_ADVICE)
  const flags = zone === undefined ? given : { ...given, timeZone: zone.name }
  if ((flags.fields ?? flags.every) !== undefined) {
    await readFields(name, flags)
  } else {
    const csv = flags.csv ? new CsvDialect(flags) : null
    await printPages(pagesOf(name, flags, csv), csv?.header(CSV_COLUMNS) ?? '', flags.last !== undefined)
  }
  return EXIT.ok
}

/** Yields the formatted messages of each page. With `--last`, the newest come first. */
async function* pagesOf(name: string, flags: ReadFlags, csv: CsvDialect | null): AsyncGenerator<string[]> {
  const { tenant, filter, from, to, timeZone, last } = flags
  const target = targetOf(flags)
  const order = last === undefined ? 'oldest' : 'newest'
  let hasGap = false
  const pages = apiPages(
    flags,
    'GET /tenants/{tenant}/streams/{name}/messages',
    {
      to: 'read a stream',
      params: { tenant, name },
      query: { filter, from, to, timeZone, order, after: '', limit: PAGE_MESSAGES },
    },
    {
      items: 'messages',
      itemsMax: last ?? flags.limit ?? Number.POSITIVE_INFINITY,
      send: (_flags, ...call) => apiRequestTo(target, ...call),
    },
  )
  for await (const page of pages) {
    yield page.messages.map((message) => (csv ? formatCsvRow(message, csv) : formatJson(message)))
    hasGap ||= page.gap === true
  }
  if (hasGap)
    printFailure('warning: messages expired or were lost before they were read, so the output may be incomplete')
}

/** Formats a message as a CSV row. A payload that is not printable text is written in base64. */
function formatCsvRow(message: StreamMessage, csv: CsvDialect): string {
  const { time, topic, payload, qos, retain, clientId = '', partition, offset } = message
  const isText = payload !== undefined && !BINARY.test(payload)
  const content = isText
    ? [csv.payload(payload), 'utf8']
    : [csv.text(Buffer.from(payloadOf(message)).toString('base64')), 'base64']
  const cells = [time, csv.text(topic), ...content, qos, String(retain), csv.text(clientId), partition, offset]
  return csv.format([cells])
}
