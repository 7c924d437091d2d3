import { type Command, InvalidArgumentError, Option } from 'commander'
import { collect, examples, integerFrom, TOKEN_FILE, withConfig } from '../common-options.ts'
import { withTenant } from '../tenant-option.ts'
import { clearRetained, getRetained, listRetained, setRetained } from './retained.ts'

type Finish = (exitCode: number) => void

/** The commands that publish and show messages. What speaks MQTT is loaded when it is asked for. */
export function addMessages(program: Command, finish: Finish): void {
  addPub(program, finish)
  addSub(program, finish)
  addRetained(program, finish)
}

function addPub(program: Command, finish: Finish): void {
  withClient(program.command('pub'))
    .description(
      'Publish messages as an MQTT 5 client, to the node on a data folder or to any broker; or through the API.',
    )
    .requiredOption('-t, --topic <topic>', 'where to')
    .option('-m, --message <text>', 'a text')
    .option('-f, --file <path>', 'the bytes of a file')
    .option('-s, --stdin', 'all of standard input, as one message')
    .option('-l, --lines', 'each line of standard input')
    .option('-e, --empty', 'nothing; with --retain that clears what is retained')
    .option('-q, --qos <level>', 'from 1 on the broker answers when the message is safe', qos, 0)
    .option('-r, --retain', 'keep it for later subscribers')
    .option('--expiry <seconds>', 'how long it is worth delivering', integerFrom(0))
    .option('--content-type <type>', 'such as application/json')
    .option('--response-topic <topic>', 'where an answer is to go')
    .option('--correlation <text>', 'what an answer is to carry')
    .addOption(new Option('--property <name=value>', 'user property; may be repeated').argParser(collect))
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        "flockmq pub -t sensors/kitchen -m '21.5'",
        'flockmq pub -t sensors/kitchen -m 21.5 -q 1 --retain',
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
    .description('Print messages as an MQTT 5 client gets them, or as the API tells them, until Ctrl-C.')
    .requiredOption('-t, --topic <filter...>', 'topic filters, such as sensors/# or +/status')
    .option('-q, --qos <level>', 'the highest that is delivered', qos, 0)
    .option('-v, --verbose', 'print the topic before the payload')
    .option('-C, --count <n>', 'end after so many messages', integerFrom(1))
    .option('-W, --timeout <seconds>', 'end after so long', integerFrom(1))
    .option('--no-retained', 'only what is published from now on')
    .option('--json', 'print JSON, a line for each message')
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

/** How a client comes to its broker. */
function withClient(command: Command): Command {
  return withConfig(command)
    .option(
      '--url <url>',
      'mqtt://, mqtts://, ws://, wss://host:port or mqtt+unix://path; default the node on the data folder',
    )
    .option('--api [url]', 'through the HTTP API, not as a client: of this node, or of that which other commands ask')
    .option(...TOKEN_FILE)
    .option('-u, --user <name>', 'user name')
    .option('-P, --password [text]', 'password; without a text it is asked for')
    .addOption(new Option('--password-file <file>', 'read the password from a file').conflicts('password'))
    .option('--tenant <tenant>', 'tenant of the user, the same as --user TENANT/NAME; with --api whose messages')
    .option('-i, --id <id>', 'client id; default a random one')
    .option('--session <seconds>', 'keep the session, and what comes for it, after the end; needs --id', integerFrom(1))
    .option('--ca <file>', 'certificates to trust, instead of those that the system trusts')
    .option('--cert <file>', "the client's certificate")
    .option('--key <file>', 'its key')
    .option('--insecure', 'take any certificate')
    .option('--will-topic <topic>', 'where a message goes when this client is lost')
    .option('--will-message <text>', 'that message')
    .option('--will-qos <level>', 'its QoS', qos)
    .option('--will-retain', 'keep it for later subscribers')
}

function addRetained(program: Command, finish: Finish): void {
  const command = withTenant(program.command('retained'), 'whose messages')
    .description('List retained messages; show, set and clear them.')
    .argument('[filter]', 'topic filter', '#')
    .option('--limit <n>', 'at most so many', integerFrom(1), 1000)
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
  withTenant(command.command('get'), 'whose messages')
    .description('Print the payload of the retained message of a topic.')
    .argument('<topic>')
    .addHelpText(
      'after',
      examples('flockmq retained get sensors/kitchen', 'flockmq retained get sensors/kitchen --json'),
    )
    .action(async (topic, _flags, own: Command) => finish(await getRetained(topic, own.optsWithGlobals())))
  withTenant(command.command('set'), 'whose messages')
    .description('Retain a message for later subscribers; those that are there are told nothing.')
    .argument('<topic>')
    .argument('<text>', 'its payload')
    .option('-q, --qos <level>', 'the highest that it is delivered with', qos, 1)
    .option('--expiry <seconds>', 'how long it is kept', integerFrom(1))
    .addHelpText('after', examples('flockmq retained set sensors/kitchen 21.5 --expiry 3600'))
    .action(async (topic, text, _flags, own: Command) => finish(await setRetained(topic, text, own.optsWithGlobals())))
  withTenant(command.command('clear'), 'whose messages')
    .description('Clear the retained messages of a topic, of a filter, or all old ones.')
    .argument('[filter]', "a topic, or a filter such as 'a/#'")
    .option('--older-than <seconds>', 'instead of a filter: all that were set before', integerFrom(0))
    .addHelpText('after', examples("flockmq retained clear 'sensors/#'", 'flockmq retained clear --older-than 86400'))
    .action(async (filter, _flags, own: Command) => finish(await clearRetained(filter, own.optsWithGlobals())))
}

function qos(text: string): number {
  if (/^[012]$/.test(text)) return Number(text)
  throw new InvalidArgumentError('It must be 0, 1 or 2.')
}
