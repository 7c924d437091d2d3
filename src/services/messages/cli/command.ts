import { type Command, InvalidArgumentError, Option } from 'commander'
import { REQUEST_SECONDS } from '../../../api/request-timeout.ts'
import {
  collect,
  examples,
  integerBetween,
  integerFrom,
  TOKEN_FILE,
  withConfig,
  withMqttAccess,
  withTenant,
} from '../../../cli/common-options.ts'
import { addDelayed } from '../../delayed/cli/command.ts'
import { clearRetained, getRetained, listRetained, setRetained } from '../../retain/cli/retained.ts'

type Finish = (exitCode: number) => void

/** Adds `pub`, `sub`, `request`, `retained` and `delayed`. The MQTT client is imported lazily, so that other commands start faster. */
export function addMessages(program: Command, finish: Finish): void {
  addPub(program, finish)
  addSub(program, finish)
  addRequest(program, finish)
  addRetained(program, finish)
  addDelayed(program, finish)
}

function addPub(program: Command, finish: Finish): void {
  withClient(program.command('pub'))
    .description('Publish messages, as an MQTT 5 client or through the HTTP API.')
    .requiredOption('-t, --topic <topic>', 'topic to publish to')
    .option('-m, --message <text>', 'publish this text')
    .option('-f, --file <path>', 'publish the contents of this file')
    .option('-s, --stdin', 'publish all of standard input as one message')
    .option('-l, --lines', 'publish each line of standard input as a message')
    .option('-e, --empty', 'publish an empty message; with --retain, this clears the retained message')
    .option('-q, --qos <level>', 'quality of service: 0, 1 or 2', qos, 0)
    .option('-r, --retain', 'set the retain flag')
    .option('--expiry <seconds>', 'message expiry interval', integerFrom(0))
    .option('--content-type <type>', 'content type, such as application/json')
    .option('--response-topic <topic>', 'response topic, for request/response')
    .option('--correlation <text>', 'correlation data, for request/response')
    .addOption(new Option('--property <name=value>', 'user property; may be repeated').argParser(collect))
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        "flockmq pub -t sensors/kitchen -m '21.5'",
        'flockmq pub -t sensors/kitchen -m 21.5 -q 1 --retain',
        'flockmq pub -h 127.0.0.1 -p 1883 -t sensors/kitchen -m 21.5',
        'tail -f app.log | flockmq pub -t logs/app --lines',
        'flockmq pub --url mqtts://broker.example:8883 --ca ca.pem --user alice --password -t jobs -f job.json',
        'flockmq pub --api https://n1.example:8091 --token-file token --tenant acme -t jobs -m go',
      ),
    )
    .action(async (flags) => {
      const { pub } = await import('./pub.ts')
      finish(await pub(flags))
    })
}

function addSub(program: Command, finish: Finish): void {
  withClient(program.command('sub'))
    .description('Subscribe and print messages until Ctrl-C, as an MQTT 5 client or through the HTTP API.')
    .requiredOption('-t, --topic <filter...>', 'topic filters, such as sensors/# or +/status')
    .option('-q, --qos <level>', 'maximum QoS of the subscription: 0, 1 or 2', qos, 0)
    .option('-v, --verbose', 'print the topic before the payload')
    .option('-C, --count <n>', 'exit after this many messages', integerFrom(1))
    .option('-W, --timeout <seconds>', 'exit after this many seconds', integerFrom(1))
    .option('--no-retained', 'do not print existing retained messages')
    .option('--json', 'print one JSON line per message')
    .addHelpText(
      'after',
      examples(
        "flockmq sub -t 'sensors/#' -v",
        "flockmq sub -t 'sensors/#' -t 'alarms/#' --json",
        'flockmq sub -t jobs/1/status -C 1 -W 10',
        "flockmq sub -t 'orders/#' -q 1 --id worker-1 --session 3600",
        "flockmq sub --api --tenant acme -t '#' -v",
      ),
    )
    .action(async (flags) => {
      const { sub } = await import('./sub.ts')
      finish(await sub(flags))
    })
}

function addRequest(program: Command, finish: Finish): void {
  withTenant(program.command('request'), 'tenant of the device')
    .description('Publish a command through the HTTP API, wait for the reply, and print it.')
    .requiredOption('-t, --topic <topic>', 'topic of the command')
    .option('-m, --message <text>', 'publish this text')
    .option('-f, --file <path>', 'publish the contents of this file')
    .option('-s, --stdin', 'publish all of standard input')
    .option('-e, --empty', 'publish an empty message')
    .option('-q, --qos <level>', 'quality of service: 0, 1 or 2', qos, 1)
    .option('-W, --timeout <seconds>', 'how long to wait for the reply', requestSeconds, REQUEST_SECONDS.default)
    .addOption(
      new Option(
        '--reply-topic <topic>',
        'for an MQTT 3 device: the next message on this topic is the reply',
      ).conflicts(['responseTopic', 'correlation']),
    )
    .option('--response-topic <topic>', 'MQTT 5 response topic (default: flockmq/replies/RANDOM)')
    .option('--correlation <text>', 'correlation data (default: random)')
    .option('--expiry <seconds>', 'message expiry interval (default: the timeout)', integerFrom(0))
    .option('--content-type <type>', 'content type, such as application/json')
    .addOption(new Option('--property <name=value>', 'user property; may be repeated').argParser(collect))
    .addHelpText(
      'after',
      examples(
        'flockmq request -t commands/lamp-1 -m status',
        'flockmq request -t cmnd/plug-1/POWER -m ON --reply-topic stat/plug-1/RESULT',
        'flockmq request -t commands/camera-1 -m snapshot -W 30 > snapshot.jpg',
      ),
    )
    .action(async (flags) => {
      const { request } = await import('./request.ts')
      finish(await request(flags))
    })
}

/** Adds the connection options that `pub` and `sub` share. */
function withClient(command: Command): Command {
  withConfig(command)
    .option('--url <url>', 'broker URL: mqtt://, mqtts://, ws://, wss:// or mqtt+unix:// (default: the local node)')
    .addOption(
      new Option(
        '-h, --host <host>',
        'broker host, instead of --url; uses TLS with port 8883, --ca, --cert or --insecure',
      ).conflicts('url'),
    )
    .addOption(
      new Option('-p, --port <port>', 'broker port, instead of --url (default: 1883, or 8883 with TLS)')
        .argParser(integerBetween(1, 65_535))
        .conflicts('url'),
    )
    .option('--api [url]', 'use the HTTP API instead of MQTT; without a URL, that of the local node')
    .option(...TOKEN_FILE)
  return withMqttAccess(command)
    .option('--tenant <tenant>', 'tenant to use; the same as --user TENANT/NAME for an MQTT client')
    .option('-i, --id <id>', 'client id (default: random)')
    .option('--session <seconds>', 'use a persistent session with this expiry interval; requires --id', integerFrom(1))
    .option('--will-topic <topic>', 'topic of the will message')
    .option('--will-message <text>', 'payload of the will message')
    .option('--will-qos <level>', 'QoS of the will message: 0, 1 or 2', qos)
    .option('--will-retain', 'set the retain flag of the will message')
}

function addRetained(program: Command, finish: Finish): void {
  const command = withTenant(program.command('retained'), 'tenant of the messages')
    .description('List, show, set or clear retained messages.')
    .argument('[filter]', 'topic filter', '#')
    .option('--limit <n>', 'maximum number of messages', integerFrom(1), 1000)
    .addHelpText(
      'after',
      examples(
        'flockmq retained',
        "flockmq retained 'sensors/#' --json",
        'flockmq retained get sensors/kitchen',
        'flockmq retained set sensors/kitchen 21.5 --expiry 3600',
        "flockmq retained clear 'sensors/#'",
        'flockmq retained clear --older-than 86400 --tenant acme',
      ),
    )
    .action(async (filter, flags) => finish(await listRetained(filter, flags)))
  withTenant(command.command('get'), 'tenant of the messages')
    .description('Print the payload of a retained message.')
    .argument('<topic>')
    .addHelpText(
      'after',
      examples('flockmq retained get sensors/kitchen', 'flockmq retained get sensors/kitchen --json'),
    )
    .action(async (topic, _flags, own: Command) => finish(await getRetained(topic, own.optsWithGlobals())))
  withTenant(command.command('set'), 'tenant of the messages')
    .description('Store a retained message without delivering it to current subscribers.')
    .argument('<topic>')
    .argument('<text>', 'message payload')
    .option('-q, --qos <level>', 'QoS of the retained message: 0, 1 or 2', qos, 1)
    .option('--expiry <seconds>', 'message expiry interval', integerFrom(1))
    .addHelpText('after', examples('flockmq retained set sensors/kitchen 21.5 --expiry 3600'))
    .action(async (topic, text, _flags, own: Command) => finish(await setRetained(topic, text, own.optsWithGlobals())))
  withTenant(command.command('clear'), 'tenant of the messages')
    .description('Delete retained messages by topic, filter or age.')
    .argument('[filter]', "a topic, or a filter such as 'a/#'")
    .option('--older-than <seconds>', 'delete all messages older than this, instead of using a filter', integerFrom(0))
    .addHelpText('after', examples("flockmq retained clear 'sensors/#'", 'flockmq retained clear --older-than 86400'))
    .action(async (filter, _flags, own: Command) => finish(await clearRetained(filter, own.optsWithGlobals())))
}

function requestSeconds(text: string): number {
  const { minimum, maximum } = REQUEST_SECONDS
  if (Number(text) >= minimum && Number(text) <= maximum) return Number(text)
  throw new InvalidArgumentError(`It must be from ${minimum} to ${maximum} seconds.`)
}

function qos(text: string): number {
  if (/^[012]$/.test(text)) return Number(text)
  throw new InvalidArgumentError('It must be 0, 1 or 2.')
}
