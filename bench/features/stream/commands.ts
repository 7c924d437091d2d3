/** The command line of the `streams` benchmarks. */
import { type Command, Option } from 'commander'
import { positive } from '../../harness/arguments.ts'
import { CHART_PARTS, measureChart } from './chart.ts'
import { measureCopy } from './copy.ts'
import { measureDisk } from './disk.ts'
import { measureFollowers } from './followers.ts'
import { measureLarge, PHASES } from './large.ts'
import { GROUPS } from './load.ts'
import { measureLookup } from './lookup.ts'
import { measureReaders } from './readers.ts'
import { measureRecording } from './record.ts'
import { measureUnmatched } from './unmatched.ts'

const MANY_TOPICS = 100_000

export function streamsCommands(program: Command): void {
  const streams = program.command('streams').description('measure the recording, replay and storage of streams')
  const command = <Load>(name: string, description: string, measure: (load: Load) => Promise<string>) =>
    streams
      .command(name)
      .description(description)
      .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
      .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))

  loadOptions(command('record', 'compare recording with offline sessions and NATS, and with replay', measureRecording))
    .option('--topics <n,...>', 'numbers of topics', (text) => text.split(',').map(positive), [GROUPS, MANY_TOPICS])
    .option('--seconds <n>', 'duration of each measurement', positive, 4)
    .option('--warmup <n>', 'seconds of load before each measurement', positive, 3)
    .option('--nats', 'also measure three NATS servers; needs --nodes 3, and nats-server on the PATH')
  loadOptions(command('lookup', "query one topic's last messages in a small and a large stream", measureLookup))
    .option('--topics <n>', 'topics', positive, MANY_TOPICS)
    .option('--messages <n>', 'messages in the small stream', positive, 200_000)
  loadOptions(command('disk', 'record far more than the retention: bytes written, disk use, memory', measureDisk), 1024)
    .option('--topics <n>', 'topics', positive, MANY_TOPICS)
    .option('--bytes <n>', 'payload bytes to record', positive, 10e9)
    .option('--retention <bytes>', "the stream's size limit", positive, 2e9)
    .option('--json', 'send telemetry as JSON instead of random bytes')
    .option('--checkout <directory>', 'measure this checkout with a built FlockMQ instead')
  loadOptions(command('copy', 'copy a stream to two new nodes, beside a live publisher', measureCopy), 1024)
    .option('--topics <n>', 'topics', positive, 5_000)
    .option('--bytes <n>', 'payload bytes to record', positive, 3e9)
    .option('--rate <n>', 'live messages per second during the copy', positive, 200)
    .option('--baseline <directory>', 'also measure this checkout with a built FlockMQ')
  loadOptions(command('large', 'restart, query, back up, shrink, delete and copy a large stream', measureLarge), 1024)
    .option('--topics <n>', 'topics', positive, 5_000)
    .option('--bytes <n>', 'payload bytes to record', positive, 2e9)
    .addOption(new Option('--phases <names...>', 'phases after recording').choices(PHASES).default(PHASES))
  command('chart', 'compare the chart of a week with a replay, and query all topics beside live traffic', measureChart)
    .option('--topics <n>', 'topics, each with one message a minute', positive, 200)
    .option('--rounds <n>', 'measurements of the chart and the replay; the median is reported', positive, 7)
    .option('--rate <n>', 'live messages per second', positive, 1_000)
    .option('--seconds <n>', 'duration of each measurement of live traffic', positive, 6)
    .option('--data <directory>', 'keep the data here, and reuse it in later runs')
    .addOption(new Option('--parts <names...>', 'what to measure').choices(CHART_PARTS).default(CHART_PARTS))
  command('unmatched', 'compare publishes that match no stream with another build', measureUnmatched)
    .requiredOption('--baseline <directory>', 'a checkout with a built FlockMQ')
    .option('--rounds <n>', 'runs per build and QoS; the median is reported', positive, 3)
    .option('--seconds <n>', 'duration of each measurement', positive, 3)
  loadOptions(command('readers', 'measure live traffic beside a slow reader and many replays', measureReaders))
    .option('--topics <n>', 'topics', positive, GROUPS)
    .option('--messages <n>', 'messages in the stream', positive, 500_000)
    .option('--replays <n>', 'concurrent replays', positive, 100)
    .option('--rate <n>', 'live messages per second', positive, 1_000)
    .option('--seconds <n>', 'duration of each measurement', positive, 8)
  loadOptions(command('followers', 'let many devices each follow and replay their own topic', measureFollowers))
    .option('--devices <n>', 'devices', positive, 10_000)
    .option('--messages <n>', 'messages to measure', positive, 100_000)
}

/** The defaults are those of the `offline-acks` scenario. */
function loadOptions(command: Command, payload = 64): Command {
  return command
    .option('--nodes <n>', 'nodes', positive, 1)
    .option('--partitions <n>', 'partitions of the stream', positive, 1)
    .option('--connections <n>', 'publishers', positive, 64)
    .option('--in-flight <n>', 'maximum unacknowledged messages per publisher', positive, 16)
    .option('--payload <bytes>', 'payload size', positive, payload)
}
