import { type Command, InvalidArgumentError, Option } from 'commander'
import { BrokerError } from '../../../base/errors.ts'
import { findAmbiguity, parseQuantity } from '../../../base/options/quantity.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import {
  collect,
  examples,
  integerFrom,
  type TenantFlags,
  tenantVerbsOf,
  WATCH,
  YES,
} from '../../../cli/common-options.ts'
import {
  allPages,
  CHANGE_MS_MAX,
  type ListFlags,
  listDefinitions,
  requireChange,
  showDefinition,
  withListOptions,
} from '../../../cli/definitions.ts'
import { EXIT } from '../../../cli/exit.ts'
import { show, type WatchFlags, watch } from '../../../cli/output.ts'
import { confirmLoss } from '../../../cli/prompt.ts'
import { formatLine } from '../../../cli/table.ts'
import { EXACT } from '../../../cli/typed-names.ts'
import { parseEvery, parseFields } from '../../../stream/index.ts'
import { purgeStream } from './purge.ts'
import { readStream } from './read.ts'
import {
  formatContents,
  formatReaders,
  formatRetention,
  formatStream,
  formatStreams,
  type ReaderPage,
  type StreamDetail,
  type StreamList,
} from './tables.ts'

type Confirmed = { yes?: boolean }

interface DefinitionFlags extends TenantFlags {
  filter?: string[]
  /** In ms. */
  retention?: number
  maxSize?: number
  partitions?: number
}

const PAGE_READERS = 1_000
const TIME_HELP = 'an ISO date or time (in --time-zone unless it has an offset), or a duration ago such as -15m'

export function addStreams(program: Command, finish: (exitCode: number) => void): void {
  const parent = program
    .command('streams')
    .description('Record the history of topics, and read it.')
    .addHelpText(
      'after',
      examples(
        "flockmq streams create telemetry --filter 'sensors/#' --retention 7d",
        'flockmq streams read telemetry --from -1h',
        "flockmq sub -t '$stream/telemetry@-1h/sensors/+/temperature' -v",
      ),
    )
  const { add, addNamed } = tenantVerbsOf(parent, { tenant: 'tenant of the stream', name: 'stream name' }, 'list')

  withListOptions(
    add('list', 'List streams with their size and oldest message.', '--tenant acme', '--all-tenants --watch'),
    'streams',
  ).action(async (flags) => finish(await list(flags)))
  addNamed('show', 'Show a stream and its partitions.', 'telemetry', 'telemetry --json')
    .option(...WATCH)
    .action(async (name, flags) => finish(await showDefinition(flags, () => fetchStream(name, flags), formatStream)))
  addNamed(
    'create',
    'Create a stream, which records matching messages from now on.',
    "telemetry --filter 'sensors/#' --retention 7d",
    "fleet --filter 'cars/#' --filter '$presence/#' --max-size 100Gi --partitions 8",
  )
    .requiredOption('--filter <filter>', 'topic filter to record; may be repeated', collect)
    .option('--retention <duration>', 'delete messages at this age, such as 12h (default: 7d)', parseRetention)
    .option('--max-size <bytes>', 'delete the oldest messages above this size (default: 10Gi)', integerFrom(1))
    .option('--partitions <n>', 'number of partitions; cannot be changed later (default: 1)', integerFrom(1))
    .option(...EXACT)
    .action(async (name, flags) => finish(await create(name, flags)))
  addNamed(
    'update',
    "Change a stream's filters or retention. Asks for confirmation if that deletes messages.",
    'telemetry --retention 30d',
    "telemetry --filter 'sensors/#' --filter 'meters/#'",
  )
    .option('--filter <filter>', 'replace the topic filters; may be repeated', collect)
    .option('--retention <duration>', 'delete messages at this age, such as 12h', parseRetention)
    .option('--max-size <bytes>', 'delete the oldest messages above this size', integerFrom(1))
    .option(...YES)
    .option(...EXACT)
    .action(async (name, flags) => finish(await update(name, flags)))
  withReadOptions(
    addNamed(
      'read',
      "Print a stream's messages, their fields, or statistics per interval, as JSON lines or CSV, oldest first.",
      'telemetry --last 10',
      'telemetry --filter sensors/kitchen/temperature --from 2026-12-01 --csv',
      "telemetry --fields 'temp,battery.volts,topic[1]' --from -1h",
      "telemetry --filter 'site/+/+/state' --fields temp,hum --every 1h --from -7d --csv",
      'telemetry --filter sensors/kitchen/temperature --every 1d --time-zone Europe/Berlin',
      'telemetry --filter heater/power --every 1mo --steps --csv --decimal-comma',
    ),
  ).action(async (name, flags) => finish(await readStream(name, flags)))
  addNamed('readers', 'List the clients that read a stream, with their lag.', 'telemetry', 'telemetry --watch')
    .option('--limit <n>', 'maximum number of readers', integerFrom(1), 1000)
    .option(...WATCH)
    .action(async (name, flags) => finish(await listReaders(name, flags)))
  withSelection(
    addNamed(
      'purge',
      'Delete messages from a stream, by topic or time. Asks for confirmation.',
      "telemetry --filter 'sensors/kitchen/#'",
      'telemetry --to -24h --yes',
      'telemetry --to 2026-12-01 --time-zone local',
    ),
  )
    .option(...YES)
    .action(async (name, flags) => finish(await purgeStream(name, flags)))
  addNamed('delete', 'Delete a stream. Asks for confirmation if it has messages.', 'telemetry', 'telemetry --yes')
    .option(...YES)
    .action(async (name, flags) => finish(await deleteStream(name, flags)))
}

function withSelection(command: Command): Command {
  return command
    .option('--filter <filter>', 'topic or topic filter (default: all topics)', single)
    .option('--from <time>', `only messages at or after this time: ${TIME_HELP}`)
    .option('--to <time>', 'only messages before this time')
    .option(
      '--time-zone <zone>',
      'zone of times and days: a name such as Europe/Berlin, an offset, or local (default: UTC)',
    )
}

function withReadOptions(command: Command): Command {
  return withSelection(command)
    .option('--fields <names>', 'print these fields, such as temp,hum; `payload` is the whole payload', addFields)
    .option(
      '--every <interval>',
      'print count, minimum, mean, maximum and last value per topic and interval, such as 1h, 1d, 1mo or 1y',
      checkedBy(parseEvery),
    )
    .option('--steps', 'with --every: hold each value until the next, and weight the mean by time; implies --convert')
    .option('--convert', 'with --every: count true and ON as 1, false and OFF as 0, and numbers in quotes')
    .option('--limit <n>', 'print only the oldest N messages, or N rows with --every', integerFrom(1))
    .addOption(
      new Option('--last <n>', 'print only the newest N messages; not with --every')
        .argParser(integerFrom(1))
        .conflicts('limit'),
    )
    .addOption(new Option('--csv', 'print CSV').conflicts('json'))
    .addOption(
      csvOption('--decimal-comma', 'print CSV with decimal commas and semicolons, as for a German spreadsheet'),
    )
    .addOption(
      csvOption('--delimiter <name>', 'print CSV with this delimiter: comma or semicolon').argParser(parseDelimiter),
    )
}

function csvOption(flags: string, description: string): Option {
  return new Option(flags, description).implies({ csv: true }).conflicts('json')
}

function parseDelimiter(text: string): string {
  if (text === ',' || text === 'comma') return 'comma'
  if (text === ';' || text === 'semicolon') return 'semicolon'
  throw new InvalidArgumentError('It must be comma or semicolon.')
}

/** Returns a parser that checks a value as the node will, and keeps its text. */
function checkedBy(parse: (text: string) => unknown): (text: string) => string {
  return (text) => {
    try {
      parse(text)
      return text
    } catch (error) {
      throw error instanceof BrokerError ? new InvalidArgumentError(`${error.message}.`) : error
    }
  }
}

/** Joins the lists of a repeated `--fields`. */
function addFields(text: string, previous: string | undefined): string {
  // The shell splits `--fields temp, hum` after the comma.
  if (text.trimEnd().endsWith(','))
    throw new InvalidArgumentError('It ends with a comma. Write the list without spaces, as in temp,hum, or quote it.')
  return checkedBy(parseFields)(previous === undefined ? text : `${previous},${text}`)
}

/** Refuses a repeated `--filter`, which `create` accepts, instead of ignoring all but the last. */
function single(text: string, previous: string | undefined): string {
  if (previous === undefined) return text
  throw new InvalidArgumentError('This command takes only one filter.')
}

/** Returns ms. A unit is required: `7` is more likely days than seconds, and the mistake would delete messages. */
function parseRetention(text: string): number {
  const ambiguity = findAmbiguity(text, 'ms')
  if (ambiguity !== null) throw new InvalidArgumentError(`${ambiguity}.`)
  const ms = /[a-z]/i.test(text) ? parseQuantity(text, 'ms') : undefined
  if (ms === undefined) throw new InvalidArgumentError('It must be a duration with a unit, such as 90s, 12h or 7d.')
  return Math.round(ms)
}

function definitionOf({ filter, retention, maxSize, partitions }: DefinitionFlags) {
  return { filters: filter, retentionMs: retention, retentionBytes: maxSize, partitions }
}

function fetchStream(name: string, flags: TenantFlags): Promise<StreamDetail> {
  const params = { tenant: flags.tenant, name }
  return apiRequest(flags, 'GET /tenants/{tenant}/streams/{name}', { to: 'show a stream', params })
}

function list(flags: ListFlags): Promise<number> {
  return listDefinitions(
    flags,
    async (scope) => {
      const pages = await allPages((query) => apiRequest(flags, 'GET /streams', { to: 'list streams', scope, query }))
      return { streams: pages.flatMap((page) => page.streams) }
    },
    formatStreams,
  )
}

async function create(name: string, flags: DefinitionFlags & { filter: string[] }): Promise<number> {
  const stream = await apiRequest(flags, 'POST /tenants/{tenant}/streams', {
    to: 'create a stream',
    params: { tenant: flags.tenant },
    body: { ...definitionOf(flags), name, filters: flags.filter },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, stream, () => formatLine(`created ${describe(stream)}`))
}

async function update(name: string, flags: DefinitionFlags & Confirmed): Promise<number> {
  const body = definitionOf(flags)
  requireChange(body, '--filter, --retention or --max-size')
  const send = (dryRun: boolean) =>
    apiRequest(flags, 'PUT /tenants/{tenant}/streams/{name}', {
      to: 'update a stream',
      params: { tenant: flags.tenant, name },
      query: { dryRun },
      body,
      msMax: CHANGE_MS_MAX,
    })
  if (!flags.yes && (body.retentionMs ?? body.retentionBytes) !== undefined) {
    const planned = await send(true)
    const loss = `the oldest messages of stream ${name}: about ${formatContents(planned.expiring)}`
    if (planned.expiring.messages > 0 && planned.declaredBy.length === 0)
      await confirmLoss(`A retention of ${formatRetention(planned)} deletes ${loss}`)
  }
  const stream = await send(false)
  const loss = stream.expiring.messages === 0 ? '' : `; this deletes about ${formatContents(stream.expiring)}`
  return show(flags, stream, () => formatLine(`updated ${describe(stream)}${loss}`))
}

function describe(stream: StreamList['streams'][number]): string {
  const { name, tenant, filters } = stream
  return `stream ${name} of tenant ${tenant}: it records ${filters.join(' ')} and keeps ${formatRetention(stream)}`
}

async function listReaders(name: string, flags: TenantFlags & WatchFlags & { limit: number }): Promise<number> {
  const query = async () => {
    const readers: ReaderPage['readers'] = []
    const silent = new Map<string, ReaderPage['silent'][number]>()
    let after: string | null = ''
    while (after !== null && readers.length < flags.limit) {
      const page: ReaderPage = await apiRequest(flags, 'GET /tenants/{tenant}/streams/{name}/readers', {
        to: "list a stream's readers",
        params: { tenant: flags.tenant, name },
        query: { after, limit: Math.min(PAGE_READERS, flags.limit - readers.length) },
      })
      readers.push(...page.readers)
      for (const each of page.silent) silent.set(each.node, each)
      after = page.next
    }
    return { readers, more: after !== null, silent: [...silent.values()] }
  }
  await watch(flags, { query, format: formatReaders })
  return EXIT.ok
}

async function deleteStream(name: string, flags: TenantFlags & Confirmed): Promise<number> {
  const { tenant } = flags
  if (!flags.yes) {
    const stream = await fetchStream(name, flags)
    // The node refuses to delete a stream that a file defines, so there is nothing to confirm.
    const isLost = stream.messages !== 0 && stream.declaredBy.length === 0
    if (isLost) await confirmLoss(`Deleting stream ${name} discards ${formatContents(stream)}`)
  }
  const deleted = await apiRequest(flags, 'DELETE /tenants/{tenant}/streams/{name}', {
    to: 'delete a stream',
    params: { tenant, name },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, deleted, () => formatLine(`deleted stream ${name} of tenant ${tenant}`))
}
