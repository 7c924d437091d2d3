import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import { examples, WATCH, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { type ShowFlags, show, type WatchFlags, watch } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'

type TrafficList = Result<'GET /traffic'>

/** Adds the commands for traffic rules, which assign tenants to nodes. */
export function addTraffic(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'traffic', 'Tenants and users', 60))
    .description('List or change the traffic rules, which assign tenants to nodes.')
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText(
      'after',
      examples(
        'flockmq traffic',
        'flockmq traffic set acme --tag gold',
        "flockmq traffic set '*' --tag zone=eu --otherwise none",
        'flockmq traffic remove acme',
      ),
    )
  command.action(async (flags) => finish(await traffic(flags)))
  const setCommand = withNode(command.command('set'))
    .description('Assign tenants to the nodes with a tag. Other nodes redirect their MQTT 5 clients.')
    .argument('<prefix>', "tenant name prefix, or '*' for tenants that match no other rule")
    .requiredOption('--tag <tag>', 'node tag: one of node.tags, or zone=ZONE')
    .addOption(
      new Option(
        '--otherwise <policy>',
        'whether nodes without the tag accept (any) or reject (none) clients that cannot be redirected, such as MQTT 3.x',
      )
        .choices(['any', 'none'])
        .default('any'),
    )
    .addHelpText('after', examples('flockmq traffic set acme --tag gold --otherwise none'))
  setCommand.action(async (prefix, flags) => finish(await setTraffic(prefix, flags)))
  withNode(command.command('remove'))
    .description('Remove a traffic rule, which assigns tenants to nodes.')
    .argument('<prefix>', 'tenant name prefix, as listed by `flockmq traffic`')
    .addHelpText('after', examples('flockmq traffic remove acme'))
    .action(async (prefix, flags) => finish(await removeTraffic(prefix, flags)))
  return { set: setCommand }
}

async function traffic(flags: WatchFlags): Promise<number> {
  const query = () => apiRequest(flags, 'GET /traffic', { to: 'list traffic rules' })
  await watch(flags, { query, format: formatTraffic })
  return EXIT.ok
}

async function setTraffic(
  prefix: string,
  { tag, otherwise, ...flags }: FlagsOf<typeof addTraffic, 'set'>,
): Promise<number> {
  const rule = await apiRequest(flags, 'PUT /traffic/{prefix}', {
    to: 'set a traffic rule',
    params: { prefix },
    body: { tag, otherwise },
  })
  return show(flags, rule, (set) => formatTraffic({ rules: [set] }))
}

async function removeTraffic(prefix: string, flags: ShowFlags): Promise<number> {
  const removed = await apiRequest(flags, 'DELETE /traffic/{prefix}', {
    to: 'remove a traffic rule',
    params: { prefix },
  })
  return show(flags, removed, () => '')
}

export function formatTraffic({ rules }: TrafficList): string {
  if (rules.length === 0) return 'There are no rules: any node serves any tenant.\n'
  const rows = rules.map(({ prefix, tag, otherwise, nodes }) => {
    const named = nodes.map(({ node, reference }) => `${node} (${reference ?? 'without mqtt.rebalance.reference'})`)
    return [prefix, tag, otherwise, named.join(', ') || 'no node accepts clients']
  })
  return formatTable([['TENANTS', 'TAG', 'OTHERWISE', 'NODES'], ...rows])
}
