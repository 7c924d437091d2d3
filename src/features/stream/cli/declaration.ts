import { BrokerError } from '../../../base/errors.ts'
import { findAmbiguity, parseQuantity } from '../../../base/options/quantity.ts'
import { type Command, type FlagsOf, InvalidArgumentError, Option } from '../../../command/commander.ts'
import {
  collect,
  examples,
  integerFrom,
  type TenantCommand,
  tenantVerbsOf,
  WATCH,
  YES,
} from '../../../command/common-options.ts'
import { withListOptions } from '../../../command/definitions.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import { NO_SIZE_LIMIT } from '../../../domain/stream-size-limit.ts'
import { parseEvery, parseFields } from '../../../stream/index.ts'

/** The flags of a subcommand. */
export type Flags<Verb extends keyof ReturnType<typeof declareStreams>> = FlagsOf<typeof declareStreams, Verb>

const TIME_HELP = 'an ISO date or time (in --time-zone unless it has an offset), or a duration ago such as -15m'

export function declareStreams(program: Command) {
  const parent = topCommand(program, 'streams', 'Messages', 70)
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

  const list = withListOptions(
    add('list', 'List streams with their size and oldest message.', '--tenant acme', '--all-tenants --watch'),
    'streams',
  )
  const show = addNamed('show', 'Show a stream and its partitions.', 'telemetry', 'telemetry --json').option(...WATCH)
  const create = addNamed(
    'create',
    'Create a stream, which records matching messages from now on.',
    "telemetry --filter 'sensors/#' --retention 7d",
    "fleet --filter 'cars/#' --filter '$presence/#' --max-size 100Gi --partitions 8",
  )
    .requiredOption('--filter <filter>', 'topic filter to record; may be repeated', collect)
    .option('--retention <duration>', 'delete messages at this age, such as 12h (default: 7d)', parseRetention)
    .option('--max-size <bytes>', 'delete the oldest messages above this size (default: no limit)', parseSize)
    .option('--partitions <n>', 'number of partitions; cannot be changed later (default: 1)', integerFrom(1))
    .option(...EXACT)
  const update = addNamed(
    'update',
    "Change a stream's filters or retention. Asks for confirmation if that deletes messages.",
    'telemetry --retention 30d',
    "telemetry --filter 'sensors/#' --filter 'meters/#'",
  )
    .option('--filter <filter>', 'replace the topic filters; may be repeated', collect)
    .option('--retention <duration>', 'delete messages at this age, such as 12h', parseRetention)
    .option('--max-size <bytes>', 'delete the oldest messages above this size; 0 = no limit', parseSize)
    .option(...YES)
    .option(...EXACT)
  const read = withReadOptions(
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
  )
  const readers = addNamed(
    'readers',
    'List the clients that read a stream, with their lag.',
    'telemetry',
    'telemetry --watch',
  )
    .option('--limit <n>', 'maximum number of readers', integerFrom(1), 1000)
    .option(...WATCH)
  const purge = withSelection(
    addNamed(
      'purge',
      'Delete messages from a stream, by topic or time. Asks for confirmation.',
      "telemetry --filter 'sensors/kitchen/#'",
      'telemetry --to -24h --yes',
      'telemetry --to 2026-12-01 --time-zone local',
    ),
  ).option(...YES)
  const deleteCommand = addNamed(
    'delete',
    'Delete a stream. Asks for confirmation if it has messages.',
    'telemetry',
    'telemetry --yes',
  ).option(...YES)
  return { list, show, create, update, read, readers, purge, delete: deleteCommand }
}

function withSelection(command: TenantCommand<[string]>) {
  return command
    .option('--filter <filter>', 'topic or topic filter (default: all topics)', single)
    .option('--from <time>', `only messages at or after this time: ${TIME_HELP}`)
    .option('--to <time>', 'only messages before this time')
    .option(
      '--time-zone <zone>',
      'zone of times and days: a name such as Europe/Berlin, an offset, or local (default: UTC)',
    )
}

function withReadOptions(command: TenantCommand<[string]>) {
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

function csvOption<Usage extends string>(flags: Usage, description: string) {
  return new Option(flags, description).implies({ csv: true }).conflicts('json')
}

function parseDelimiter(text: string): 'comma' | 'semicolon' {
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

function parseSize(text: string): number {
  return integerFrom(0)(text) || NO_SIZE_LIMIT
}
