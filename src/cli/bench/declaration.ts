/** Declares `flockmq bench`, without loading the load generator. */

import { Argument, type Command, Option } from '../../command/commander.ts'
import { collect, examples, integerBetween, withConfig, withMqttAccess } from '../../command/common-options.ts'
import { topCommand } from '../../command/top-commands.ts'
import { OPEN_SUITE } from './open-suite.ts'

const MESSAGES = { qos: 0, payload: 64 }
const STEADY = { ...MESSAGES, connections: 50, inFlight: 64, rate: 0, warmup: 1, seconds: 10 }
const STORED = { ...MESSAGES, qos: 1, connections: 50, inFlight: 64 }

/**
 * The scenarios of `flockmq bench`, with their default settings. A scenario accepts a flag of the load only if it has
 * a default for that flag here.
 */
export const BENCH_SCENARIOS = {
  capacity: {
    about: 'raise the rate until a latency target is missed, and show the rate that held',
    defaults: {
      connections: 100,
      payload: 100,
      targetMs: 100,
      qos: 1,
      group: 10,
      rate: 250,
      maxRate: 1_000_000,
      warmup: 1,
      seconds: 5,
    },
  },
  pairs: { about: 'each publisher sends to its own subscriber', defaults: STEADY },
  'fan-out': { about: 'one publisher sends to all subscribers', defaults: { ...STEADY, connections: 100 } },
  'fan-in': { about: 'all publishers send to one subscriber', defaults: STEADY },
  shared: { about: 'all publishers send to one shared subscription', defaults: { ...STEADY, group: 4 } },
  latency: { about: 'pairs at a fixed rate', defaults: { ...STEADY, rate: 1000 } },
  'persistent-online': { about: 'pairs with persistent sessions', defaults: { ...STEADY, qos: 1 } },
  'persistent-fan-in': { about: 'fan-in to a persistent session', defaults: { ...STEADY, qos: 1 } },
  'persistent-shared': { about: 'shared with persistent sessions', defaults: { ...STEADY, qos: 1, group: 4 } },
  'persistent-offline': {
    about: 'queue messages for offline sessions, then drain them',
    defaults: { ...STORED, messages: 500 },
  },
  retained: {
    about: 'store retained messages, then read them through a wildcard',
    defaults: { ...STORED, connections: 10, messages: 1000 },
  },
  connect: { about: 'connect and disconnect repeatedly', defaults: { inFlight: 64, warmup: 1, seconds: 10 } },
  idle: { about: 'open connections and hold them', defaults: { connections: 1000, inFlight: 64, seconds: 10 } },
  fleet: {
    about: 'devices with sessions and wills arrive, send messages, and retry after any failure',
    defaults: {
      connections: 1000,
      arrival: 5,
      interval: 10,
      timeout: 15,
      retryPause: 5,
      payload: 100,
      seconds: 30,
      processes: 1,
    },
  },
  ...OPEN_SUITE,
} as const

export function declareBench(program: Command) {
  const scenarios = Object.entries(BENCH_SCENARIOS).map(([name, { about }]) => `  ${name.padEnd(20)}${about}`)
  return withLoad(withBroker(topCommand(program, 'bench', 'Messages', 90)))
    .description('Load-test any MQTT broker or cluster.')
    .option('--clean', 'in capacity and fleet, use clean sessions')
    .option(
      '--back-end',
      'in fleet, add a persistent subscriber of all data and status topics, and count lost messages',
    )
    .option(
      '--credentials <file>',
      'in fleet, a name, password and client id for each device; --user is then the back end',
    )
    .option('--resume-tls', 'in fleet, resume the TLS session when a device reconnects')
    .option('--source-address <ip>', 'a local address to connect from; repeat it for more ports', collect)
    .option('--topic-prefix <topic>', 'first levels of every topic', 'bench')
    .option('--id-prefix <text>', 'start of every client id', 'bench')
    .option('--report <file>', 'write an HTML report with throughput and latency plots')
    .option('--json', 'print JSON')
    .option('--quiet', 'do not print progress')
    .addHelpText('after', `\nScenarios:\n${scenarios.join('\n')}`)
    .addHelpText(
      'after',
      examples(
        'flockmq bench capacity --url mqtt://127.0.0.1:1883 -n 500 --payload 200 --target-ms 50 --report capacity.html',
        'flockmq bench pairs --url mqtt://127.0.0.1:1883',
        'flockmq bench latency --url mqtt://n1.example --url mqtt://n2.example --rate 5000 -q 1 --report run.html',
        'flockmq bench idle --url mqtts://broker.example --ca ca.pem -u alice --password -n 10k --connect-rate 500',
        'flockmq bench fleet --url mqtt://n1.example --url mqtt://n2.example -n 30k --seconds 3m --back-end',
      ),
    )
}

/** Adds the scenario, and the flags that select the broker and log in. */
function withBroker(bench: Command) {
  const command = withConfig(bench)
    .addArgument(
      new Argument('<scenario>', 'the load to generate').choices(
        Object.keys(BENCH_SCENARIOS) as (keyof typeof BENCH_SCENARIOS)[],
      ),
    )
    .option(
      '--url <url>',
      'broker URL: mqtt://, mqtts://, ws://, wss:// or mqtt+unix://; repeat it for each node (default: the local node)',
      collect,
    )
  return withMqttAccess(command)
    .option('--tenant <tenant>', 'FlockMQ tenant; the same as --user TENANT/NAME')
    .addOption(
      new Option('--mqtt-version <version>', 'protocol version').choices(['3.1', '3.1.1', '5']).default('3.1.1'),
    )
}

/** Adds the numeric flags, whose defaults depend on the scenario. */
function withLoad(command: ReturnType<typeof withBroker>) {
  return command
    .option(
      ...ranged(
        '-n, --connections <n>',
        1,
        100_000,
        'pairs; subscribers in fan-out; publishers in fan-in and shared; clients in idle; devices in capacity and fleet',
      ),
    )
    .option(...ranged('-q, --qos <level>', 0, 2, 'quality of service'))
    .option(...ranged('--payload <bytes>', 16, 16_000_000, 'payload size in bytes'))
    .option(
      ...ranged(
        '--rate <n>',
        0,
        1_000_000,
        'total messages per second; 0 sends as fast as they are delivered; in capacity, the first rate',
      ),
    )
    .option(...ranged('--max-rate <n>', 1, 1_000_000, 'in capacity, the highest rate to try'))
    .option(
      ...ranged(
        '--target-ms <n>',
        1,
        60_000,
        'in capacity, the milliseconds within which 99 % of the messages must arrive',
      ),
    )
    .option(
      ...ranged(
        '--in-flight <n>',
        1,
        10_000,
        'undelivered messages per publisher; concurrent connects in connect and idle',
      ),
    )
    .option(
      ...ranged(
        '--seconds <n>',
        1,
        3600,
        'duration of the measurement; in capacity, of each step; in idle, how long connections are held',
      ),
    )
    .option(...ranged('--warmup <seconds>', 0, 600, 'duration of the load before the measurement'))
    .option(...ranged('--group <n>', 1, 1000, 'subscribers in shared and capacity'))
    .option(
      ...ranged('--messages <n>', 1, 1_000_000, 'messages per session in persistent-offline; in total in retained'),
    )
    .option(
      ...ranged('--receive-maximum <n>', 1, 65_535, 'unacknowledged messages that a subscriber accepts; needs MQTT 5'),
    )
    .option(...ranged('--work-ms <n>', 0, 60_000, 'milliseconds that a subscriber needs for each message'))
    .option(...ranged('--pause <seconds>', 0, 600, 'subscribers stop for this long at the start of the measurement'))
    .option(...ranged('--omit-acks <n>', 0, 10_000, 'subscribers never acknowledge their first n messages'))
    .option(
      ...ranged('--impaired <n>', 1, 100_000, 'apply --work-ms, --pause and --omit-acks to only this many subscribers'),
    )
    .option(
      ...ranged('--scale <percent>', 1, 100, 'in the open-* scenarios, the percentage of the clients and the load'),
    )
    .option(...ranged('--connect-rate <n>', 1, 100_000, 'ramp up with at most this many new connections per second'))
    .option(...ranged('--arrival <seconds>', 0, 3600, 'in fleet, the time over which the devices start'))
    .option(
      ...ranged('--interval <seconds>', 0, 3600, 'in fleet, the time between the messages of a device; 0 sends none'),
    )
    .option(...ranged('--timeout <seconds>', 1, 600, 'in fleet, how long a device waits for a reply'))
    .option(
      ...ranged(
        '--retry-pause <seconds>',
        0,
        600,
        'in fleet, the longest pause before a device retries; 0 retries immediately',
      ),
    )
    .option(...ranged('--processes <n>', 1, 64, 'in fleet, the minimum number of processes that run the devices'))
}

/** Declares a numeric flag, with its range in the help text. */
function ranged<Usage extends string>(usage: Usage, min: number, max: number, description: string) {
  return [usage, `${description} (${min} to ${max})`, integerBetween(min, max)] as const
}
