import { REQUEST_SECONDS } from '../../../api/request-timeout.ts'
import { type Command, InvalidArgumentError, Option } from '../../../command/commander.ts'
import {
  collect,
  examples,
  integerFrom,
  parseQos,
  withMqttClient,
  withTenant,
} from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'

export function declarePub(program: Command) {
  return withMqttClient(topCommand(program, 'pub', 'Messages', 10))
    .description('Publish messages, as an MQTT 5 client or through the HTTP API.')
    .requiredOption('-t, --topic <topic>', 'topic to publish to')
    .option('-m, --message <text>', 'publish this text')
    .option('-f, --file <path>', 'publish the contents of this file')
    .option('-s, --stdin', 'publish all of standard input as one message')
    .option('-l, --lines', 'publish each line of standard input as a message')
    .option('-e, --empty', 'publish an empty message; with --retain, this clears the retained message')
    .option('-q, --qos <level>', 'quality of service: 0, 1 or 2', parseQos, 0)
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
}

export function declareSub(program: Command) {
  return withMqttClient(topCommand(program, 'sub', 'Messages', 20))
    .description('Subscribe and print messages until Ctrl-C, as an MQTT 5 client or through the HTTP API.')
    .requiredOption('-t, --topic <filter...>', 'topic filters, such as sensors/# or +/status')
    .option('-q, --qos <level>', 'maximum QoS of the subscription: 0, 1 or 2', parseQos, 0)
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
        "flockmq sub -t 'orders/#' -q 1 --id worker-1 --session never",
        "flockmq sub --api --tenant acme -t '#' -v",
      ),
    )
}

export function declareRequest(program: Command) {
  return withTenant(topCommand(program, 'request', 'Messages', 30), 'tenant of the device')
    .description('Publish a command through the HTTP API, wait for the reply, and print it.')
    .requiredOption('-t, --topic <topic>', 'topic of the command')
    .option('-m, --message <text>', 'publish this text')
    .option('-f, --file <path>', 'publish the contents of this file')
    .option('-s, --stdin', 'publish all of standard input')
    .option('-e, --empty', 'publish an empty message')
    .option('-q, --qos <level>', 'quality of service: 0, 1 or 2', parseQos, 1)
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
}

function requestSeconds(text: string): number {
  const { minimum, maximum } = REQUEST_SECONDS
  if (Number(text) >= minimum && Number(text) <= maximum) return Number(text)
  throw new InvalidArgumentError(`It must be from ${minimum} to ${maximum} seconds.`)
}
