import { once } from 'node:events'
import type { Result } from '../../api-client/client.ts'
import { escapeLines } from '../../base/escape.ts'
import { apiRequestTo } from '../api-client.ts'
import type { TenantFlags } from '../common-options.ts'
import { CommandError, EXIT } from '../exit.ts'
import { formatBytes, formatJson } from '../table.ts'
import { targetOf } from '../target.ts'
import { warnOfMissingZones } from './times.ts'

type Page = Result<'GET /tenants/{tenant}/streams/{name}/messages'>
type Format = (message: Page['messages'][number]) => string

const PAGE_MESSAGES = 1_000
/** Maximum output of `--last`, which is read newest first and so must be buffered. */
const LAST_BYTES_MAX = 256 * 1024 * 1024

export interface SelectionFlags extends TenantFlags {
  filter?: string
  from?: string
  to?: string
}

export interface ReadFlags extends SelectionFlags {
  limit?: number
  last?: number
  csv?: boolean
}

/** Prints a stream's messages, oldest first. The next page is requested only when the output has taken the last. */
export async function readStream(name: string, flags: ReadFlags): Promise<number> {
  warnOfMissingZones([flags.from, flags.to])
  const csv = flags.csv ? await import('./csv.ts') : null
  const pages = outputOf(name, flags, csv?.formatCsvRow ?? ((message) => formatJson(message)))
  // The header waits for the first page, so that a refused request prints nothing.
  let header = csv?.CSV_HEADER ?? ''
  for await (const lines of flags.last === undefined ? pages : await reversed(pages)) {
    const text = header + lines.join('')
    header = ''
    if (!process.stdout.write(process.stdout.isTTY ? escapeLines(text) : text)) await once(process.stdout, 'drain')
  }
  return EXIT.ok
}

/** Yields the formatted messages of each page. With `--last`, the newest come first. */
async function* outputOf(name: string, flags: ReadFlags, format: Format): AsyncGenerator<string[]> {
  const { tenant, filter, from, to, last } = flags
  const target = targetOf(flags)
  const order = last === undefined ? 'oldest' : 'newest'
  let left = last ?? flags.limit ?? Number.POSITIVE_INFINITY
  for (let after: string | null = ''; after !== null && left > 0; ) {
    const page: Page = await apiRequestTo(target, 'GET /tenants/{tenant}/streams/{name}/messages', {
      to: 'read a stream',
      params: { tenant, name },
      query: { filter, from, to, order, after, limit: Math.min(PAGE_MESSAGES, left) },
    })
    yield page.messages.map(format)
    left -= page.messages.length
    after = page.next
  }
}

async function reversed(pages: AsyncIterable<string[]>): Promise<string[][]> {
  const all: string[][] = []
  let bytes = 0
  for await (const lines of pages) {
    for (const line of lines) bytes += Buffer.byteLength(line)
    if (bytes > LAST_BYTES_MAX) {
      const advice = 'ask for fewer, or use --from, which has no limit'
      throw new CommandError(EXIT.failed, `The messages of --last exceed ${formatBytes(LAST_BYTES_MAX)}: ${advice}`)
    }
    all.push(lines.reverse())
  }
  return all.reverse()
}
