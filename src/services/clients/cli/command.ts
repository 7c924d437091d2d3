import type { Command } from 'commander'
import { examples, integerFrom, WATCH, withNode, withTenant } from '../../../cli/common-options.ts'
import { EXACT } from '../../../cli/typed-names.ts'
import { explain } from '../../diagnostics/cli/explain.ts'
import { top } from '../../diagnostics/cli/top.ts'
import { endTrace, listTraces, readTrace, trace } from '../../diagnostics/cli/traces.ts'
import { addTenantDelete } from '../../tenants/cli/delete.ts'
import { addTenantStates } from '../../tenants/cli/states.ts'
import { tenants } from '../../tenants/cli/tenants.ts'
import { endSession, expireSessions, listSessions, showSession } from './sessions.ts'
import { addSubscription, listSubscriptions, removeSubscription } from './subscriptions.ts'

type Finish = (exitCode: number) => void

const TENANT_HELP = 'tenant of the clients'

/** Adds the commands that inspect and manage clients, sessions and subscriptions. */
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
  const command = withTenant(program.command('sessions'), TENANT_HELP)
    .description('List online and offline sessions on all nodes, sorted by client id.')
    .option('--online', 'only connected clients')
    .option('--offline', 'only disconnected clients')
    .option('--prefix <text>', 'only client ids with this prefix')
    .option('--node <node>', 'only clients connected to this node (name or id)')
    .option('--after <client>', 'start after this client id, for paging')
    .option('--limit <n>', 'maximum number of sessions', integerFrom(1), 100)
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
  withTenant(command.command('show'), TENANT_HELP)
    .description('Show a session with its node, queue and subscriptions, and what recently happened to its client.')
    .argument('<client>', 'client id')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq sessions show meter-17', 'flockmq sessions show meter-17 --json'))
    .action(async (client, _flags, own: Command) => finish(await showSession(client, own.optsWithGlobals())))
  withTenant(command.command('end'), TENANT_HELP)
    .description('Delete a session with its queue and subscriptions, and disconnect its client.')
    .argument('<client>', 'client id')
    .addHelpText('after', examples('flockmq sessions end meter-17 --tenant acme'))
    .action(async (client, _flags, own: Command) => {
      finish(await endSession(client, { ...own.optsWithGlobals(), remove: true }))
    })
  withTenant(command.command('expire'), TENANT_HELP)
    .description('Delete persistent sessions whose clients have been offline for a given time.')
    .requiredOption('--idle <seconds>', 'minimum time offline', integerFrom(0))
    .addHelpText('after', examples('flockmq sessions expire --idle 604800'))
    .action(async (_flags, own: Command) => finish(await expireSessions(own.optsWithGlobals())))
}

function addKick(program: Command, finish: Finish): void {
  withTenant(program.command('kick'), TENANT_HELP)
    .description('Disconnect a client. A persistent session is kept, and the client may reconnect.')
    .argument('<client>', 'client id')
    .option('--to <server>', 'redirect an MQTT 5 client to this server (Server Reference)')
    .option('--permanent', 'with --to: send Server Moved instead of Use Another Server')
    .addHelpText('after', examples('flockmq kick meter-17', 'flockmq kick meter-17 --to b2.example:1883'))
    .action(async (client, flags) => finish(await endSession(client, flags)))
}

function addTenants(program: Command, finish: Finish): void {
  const command = withNode(program.command('tenants'))
    .description('List, suspend, resume or delete tenants.')
    .option('--after <tenant>', 'start after this tenant, for paging')
    .option('--limit <n>', 'maximum number of tenants, up to 1000', integerFrom(1), 100)
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq tenants', 'flockmq tenants --limit 1000 --json'))
    .action(async (flags) => finish(await tenants(flags)))
  addTenantStates(command, finish)
  addTenantDelete(command, finish)
}

function addSubscriptions(program: Command, finish: Finish): void {
  const command = withTenant(program.command('subs'), TENANT_HELP)
    .description('List, add or remove the subscriptions of a client, online or offline.')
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
  withTenant(command.command('add'), TENANT_HELP)
    .description('Add a subscription on behalf of a client.')
    .argument('<client>', 'client id')
    .argument('<filter>', 'topic filter')
    .option('-q, --qos <level>', 'maximum QoS of the subscription: 0, 1 or 2', integerFrom(0), 0)
    .option('--no-retained', 'do not deliver existing retained messages')
    .option(...EXACT)
    .addHelpText('after', examples("flockmq subs add meter-17 'commands/#' --qos 1"))
    .action(async (client, filter, _flags, own: Command) => {
      finish(await addSubscription(client, filter, own.optsWithGlobals()))
    })
  withTenant(command.command('remove'), TENANT_HELP)
    .description('Remove a subscription on behalf of a client.')
    .argument('<client>', 'client id')
    .argument('<filter>', 'topic filter')
    .addHelpText('after', examples("flockmq subs remove meter-17 'commands/#'"))
    .action(async (client, filter, _flags, own: Command) => {
      finish(await removeSubscription(client, filter, own.optsWithGlobals()))
    })
}

function addExplain(program: Command, finish: Finish): void {
  withTenant(program.command('explain'), 'tenant of the topic')
    .description('Show the subscriptions that match a topic, with their clients and queues.')
    .argument('<topic>', 'topic name, without wildcards')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq explain sensors/kitchen', 'flockmq explain sensors/kitchen --json'))
    .action(async (topic, flags) => finish(await explain(topic, flags)))
}

function addTraces(program: Command, finish: Finish): void {
  withTenant(program.command('trace'), TENANT_HELP)
    .description('Stream the events of a client, topic or address from all nodes, until Ctrl-C.')
    .argument('[client]', 'client id')
    .option('--topic <filter>', 'only events whose topic matches this filter')
    .option('--address <ip>', 'only clients that connect from this IP address')
    .option('--seconds <n>', 'stop after this many seconds', integerFrom(1), 300)
    .option(...EXACT)
    .addHelpText(
      'after',
      examples('flockmq trace meter-17', "flockmq trace --topic 'alarms/#' --seconds 60", 'flockmq trace m1 --json'),
    )
    .action(async (client, flags) => finish(await trace(client ?? null, flags)))
  const command = withTenant(program.command('traces'), TENANT_HELP)
    .description('List, read or delete active and recently finished traces.')
    .addHelpText(
      'after',
      examples('flockmq traces', 'flockmq traces read 4k2p0z81qd7w', 'flockmq traces end 4k2p0z81qd7w'),
    )
    .action(async (flags) => finish(await listTraces(flags)))
  withTenant(command.command('read'), TENANT_HELP)
    .description('Print the events of a trace, and follow it until it finishes or Ctrl-C.')
    .argument('<id>', 'trace')
    .addHelpText('after', examples('flockmq traces read 4k2p0z81qd7w'))
    .action(async (id, _flags, own: Command) => finish(await readTrace(id, own.optsWithGlobals())))
  withTenant(command.command('end'), TENANT_HELP)
    .description('Stop a trace and discard its events.')
    .argument('<id>', 'trace')
    .addHelpText('after', examples('flockmq traces end 4k2p0z81qd7w'))
    .action(async (id, _flags, own: Command) => finish(await endTrace(id, own.optsWithGlobals())))
}

function addTop(program: Command, finish: Finish): void {
  withNode(program.command('top'))
    .description('Show the busiest clients and tenants, and the slowest subscribers.')
    .option('--tenant <tenant>', 'only clients of this tenant')
    .option('--limit <n>', 'maximum number of rows per table', integerFrom(1), 10)
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq top', 'flockmq top --watch --tenant acme'))
    .action(async (flags) => finish(await top(flags)))
}
