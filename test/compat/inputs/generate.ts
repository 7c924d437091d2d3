/** Generates the inputs that are tried on a release. */
import type { AnyCommand } from '../../../src/command/commander.ts'
import type { Input, Kind } from './readers.ts'

const product = (...lists: string[][]): string[] =>
  lists.reduce((all, list) => all.flatMap((a) => list.map((b) => a + b)))
const words = (text: string): string[] => text.split(' ')

const NUMBERS = words('1 30 1.5 0.125 1.125 1.100 2.000 100.000 1.1250 1_000')
const PLAIN = ['', ...NUMBERS, ...words('0 007 5000 1e4 0x2000 "8192" "86.400" ~')]
const DURATIONS = [...PLAIN, ...product(NUMBERS, ['ms', 's', 'm', 'M', 'h', 'd', ' D', 'w']), '1h30m', '1H30M']
const SIZES = [...PLAIN, ...product(NUMBERS, ['k', 'M', 'MB', 'Mb', 'mb', 'Mi', 'GiB', ' GB'])]
const COUNTS = [...PLAIN, ...product(NUMBERS, words('k m M Ki'))]
const FILTERS = [
  ...product(['site/', '$presence/'], words('a + Berlin,Mitte 52.5,13.4 * dev-* > {id} a;b ä a@latest'), ['', '/#']),
  ...['#', 'a, b', 'a b', 'a;', '@earliest/#', '@-1h', '@2026-01-01/#'],
]
const CONFIG: Record<string, string[]> = {
  'streams.s.retentionMs': DURATIONS,
  'streams.s.retentionBytes': SIZES,
  'streams.s.filters': FILTERS.map((filter) => JSON.stringify([filter])),
  'connectors.c.backlog.messagesMax': COUNTS,
  'connectors.c.backlog.bytesMax': SIZES,
  'connectors.c.url': product(
    ['http://', 'https://u:p%40@'],
    ['127.0.0.1', '[::1]:81'],
    ['', '/a,b?c=d', '/{topic[1]}'],
  ),
  'tenants.a.queueMessagesMax': COUNTS,
  'tenants.a.queueBytesMax': SIZES,
  'tenants.a.sessionExpirySecondsMax': DURATIONS,
  'tenants.a.presenceRetentionSeconds': DURATIONS,
  'tenants.a.keepAliveSecondsMax': DURATIONS,
  'tenants.a.packetBytesMax': SIZES,
  'tenants.a.presence': words('true yes On 0 "false"'),
  'node.name': ['n1', '"007"', '! 123', '!!str 12', '&a n1', "'n1' # one"],
  'log.level': words('warn WARN'),
}
const MODES = product(['sslmode='], words('disable require verify-ca verify-full'))
const PARAMETERS = words(
  'sslmode=prefer ssl=true sslaccept=strict sslrootcert=system sslsni=1 channel_binding=require pgbouncer=true schema=public connect_timeout=5 application_name=a',
)
const STARTS = [
  ...words(
    'earliest latest -15m -1.125d -1h30m 2026-01-01 2026-01-01T08:00 2026-01-01T08:00:00.250-05:00 2030-01-01 0 1000',
  ),
  ...Array.from({ length: 19 }, (_, index) => '1796112000000000000'.slice(0, index + 1)),
]

export function generateInputs(program: AnyCommand): Input[] {
  const of = (kind: Kind, subjects: string[], values: string[]) =>
    subjects.flatMap((subject) => values.map((value): Input => [kind, subject, value]))
  const queries = product(['', ...product(MODES, ['&'])], ['', ...MODES, ...PARAMETERS])
  return [
    ...Object.entries(CONFIG).flatMap(([key, values]) => [
      ...of('config', [key], values),
      ...of('reload', [key], values),
    ]),
    ...of('flag', flagsOf(program), [...new Set([...DURATIONS, ...SIZES, ...COUNTS])]),
    ...of('command', ['streams create s --filter', 'streams update s --filter', 'subs add c', 'sub -t'], FILTERS),
    ...of('postgres', ['default', 'ca', 'unverified', 'ca unverified'], queries),
    ...of('replay', ['clean'], product(['$stream/s/', '$stream/s@earliest/'], FILTERS)),
    ...of('replay', ['clean', 'persistent'], product(['$stream/s@'], STARTS)),
    ...of('offset', ['clean', 'persistent'], STARTS),
  ]
}

/** Lists the flags that parse their values, such as `streams create --retention`. */
function flagsOf(command: AnyCommand): string[] {
  return [
    ...command.options.flatMap(({ long, parseArg }) => (long && parseArg ? long : [])),
    ...command.commands.flatMap((each) => flagsOf(each).map((flag) => `${each.name()} ${flag}`)),
  ]
}
