import type { Command } from 'commander'
import { examples, integerFrom, WATCH, withNode } from '../common-options.ts'
import { withTenant } from '../tenant-option.ts'
import { explain } from './explain.ts'
import { endSession, expireSessions, listSessions, showSession } from './sessions.ts'
import { addSubscription, listSubscriptions, removeSubscription } from './subscriptions.ts'
import { tenants } from './tenants.ts'
import { top } from './top.ts'
import { endTrace, listTraces, readTrace, trace } from './traces.ts'

type Finish = (exitCode: number) => void

const WHOSE = 'whose clients'

/** The commands about clients: who is there, what they get, what they do. */
export function addClients(program: Command, finish: Finish): void {
  addSessions(program, finish)
  addKick(program, finish)
  addSubscriptions(program, finish)
  addExplain(program, finish)
  addTraces(program, finish)
  addTop(program, finish)
  addTenants(program, finish)
}

function addSessions(program: Command, finish: Finish): void {
  const command = withTenant(program.command('sessions'), WHOSE)
    .description('List the sessions of all nodes, connected and stored ones, by client id.')
    .option('--online', 'only clients that are connected')
    .option('--offline', 'only clients that are away')
    .option('--prefix <text>', 'only client ids that begin so')
    .option('--node <node>', 'only clients connected to this node: name or id')
    .option('--after <client>', 'only client ids behind this one')
    .option('--limit <n>', 'at most so many', integerFrom(1), 100)
    .option(...WATCH)
    .addHelpText(
      'after',
      examples(
        'flockmq sessions',
        'flockmq sessions --online --node n2 --limit 1000 --json',
        'flockmq sessions show meter-17',
        'flockmq sessions end meter-17',
        'flockmq sessions expire --idle 604800',
      ),
    )
    .action(async (flags) => finish(await listSessions(flags)))
  withTenant(command.command('show'), WHOSE)
    .description('Tell of one session: where it is, what waits for it, its subscriptions.')
    .argument('<client>', 'client id')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq sessions show meter-17', 'flockmq sessions show meter-17 --json'))
    .action(async (client, _flags, own: Command) => finish(await showSession(client, own.optsWithGlobals())))
  withTenant(command.command('end'), WHOSE)
    .description('End the session of a client for good, with its connection, its queue and its subscriptions.')
    .argument('<client>', 'client id')
    .addHelpText('after', examples('flockmq sessions end meter-17 --tenant acme'))
    .action(async (client, _flags, own: Command) => {
      finish(await endSession(client, { ...own.optsWithGlobals(), remove: true }))
    })
  withTenant(command.command('expire'), WHOSE)
    .description('End all stored sessions whose clients have been away for long.')
    .requiredOption('--idle <seconds>', 'for how long', integerFrom(0))
    .addHelpText('after', examples('flockmq sessions expire --idle 604800'))
    .action(async (_flags, own: Command) => finish(await expireSessions(own.optsWithGlobals())))
}

function addKick(program: Command, finish: Finish): void {
  withTenant(program.command('kick'), WHOSE)
    .description('End the connection of a client. Its session stays, and it may come back.')
    .argument('<client>', 'client id')
    .option('--to <server>', 'another server, told to MQTT 5 clients')
    .option('--permanent', 'the client is to use that server from now on')
    .addHelpText('after', examples('flockmq kick meter-17', 'flockmq kick meter-17 --to b2.example:1883'))
    .action(async (client, flags) => finish(await endSession(client, flags)))
}

function addTenants(program: Command, finish: Finish): void {
  withNode(program.command('tenants'))
    .description('List the tenants that have clients, stored sessions, retained messages or settings of their own.')
    .option('--after <tenant>', 'only names behind this one')
    .option('--limit <n>', 'at most so many, up to 1000', integerFrom(1), 100)
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq tenants', 'flockmq tenants --limit 1000 --json'))
    .action(async (flags) => finish(await tenants(flags)))
}

function addSubscriptions(program: Command, finish: Finish): void {
  const command = withTenant(program.command('subs'), WHOSE)
    .description('List the subscriptions of a client; add and remove some in its place, also while it is away.')
    .argument('<client>', 'client id')
    .addHelpText(
      'after',
      examples(
        'flockmq subs meter-17',
        "flockmq subs add meter-17 'commands/meter-17/#' --qos 1",
        "flockmq subs remove meter-17 'commands/meter-17/#'",
      ),
    )
    .action(async (client, flags) => finish(await listSubscriptions(client, flags)))
  withTenant(command.command('add'), WHOSE)
    .description('Subscribe a client, as if it had asked for it.')
    .argument('<client>', 'client id')
    .argument('<filter>', 'topic filter')
    .option('-q, --qos <level>', 'the highest that is delivered', integerFrom(0), 0)
    .option('--no-retained', 'only what is published from now on')
    .addHelpText('after', examples("flockmq subs add meter-17 'commands/#' --qos 1"))
    .action(async (client, filter, _flags, own: Command) => {
      finish(await addSubscription(client, filter, own.optsWithGlobals()))
    })
  withTenant(command.command('remove'), WHOSE)
    .description('Take a subscription of a client back.')
    .argument('<client>', 'client id')
    .argument('<filter>', 'topic filter')
    .addHelpText('after', examples("flockmq subs remove meter-17 'commands/#'"))
    .action(async (client, filter, _flags, own: Command) => {
      finish(await removeSubscription(client, filter, own.optsWithGlobals()))
    })
}

function addExplain(program: Command, finish: Finish): void {
  withTenant(program.command('explain'), 'whose topic')
    .description('Tell who gets the messages of a topic, by which subscription, and where they wait.')
    .argument('<topic>', 'a topic without wildcards')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq explain sensors/kitchen', 'flockmq explain sensors/kitchen --json'))
    .action(async (topic, flags) => finish(await explain(topic, flags)))
}

function addTraces(program: Command, finish: Finish): void {
  withTenant(program.command('trace'), WHOSE)
    .description('Follow what a client does, on whichever node, until Ctrl-C.')
    .argument('[client]', 'client id')
    .option('--topic <filter>', 'only events of topics that match')
    .option('--address <ip>', 'only clients that connect from there')
    .option('--seconds <n>', 'end after so long', integerFrom(1), 300)
    .addHelpText(
      'after',
      examples('flockmq trace meter-17', "flockmq trace --topic 'alarms/#' --seconds 60", 'flockmq trace m1 --json'),
    )
    .action(async (client, flags) => finish(await trace(client ?? null, flags)))
  const command = withTenant(program.command('traces'), WHOSE)
    .description('List traces that go on, or ended some minutes ago; read them, end them.')
    .addHelpText(
      'after',
      examples('flockmq traces', 'flockmq traces read 4k2p0z81qd7w', 'flockmq traces end 4k2p0z81qd7w'),
    )
    .action(async (flags) => finish(await listTraces(flags)))
  withTenant(command.command('read'), WHOSE)
    .description('Print what a trace has heard and hears, until it is over, or Ctrl-C.')
    .argument('<id>', 'trace')
    .addHelpText('after', examples('flockmq traces read 4k2p0z81qd7w'))
    .action(async (id, _flags, own: Command) => finish(await readTrace(id, own.optsWithGlobals())))
  withTenant(command.command('end'), WHOSE)
    .description('End a trace, and forget what it has heard.')
    .argument('<id>', 'trace')
    .addHelpText('after', examples('flockmq traces end 4k2p0z81qd7w'))
    .action(async (id, _flags, own: Command) => finish(await endTrace(id, own.optsWithGlobals())))
}

function addTop(program: Command, finish: Finish): void {
  withNode(program.command('top'))
    .description('Tell who is busy now: clients by bytes, those that are slow, tenants by messages.')
    .option('--tenant <tenant>', 'only clients of this one')
    .option('--limit <n>', 'of each kind', integerFrom(1), 10)
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq top', 'flockmq top --watch --tenant acme'))
    .action(async (flags) => finish(await top(flags)))
}
