import { type Command, Option } from 'commander'
import type { TrafficList, TrafficRuleInfo } from '../../admin/traffic-rules/traffic-rules-admin.ts'
import { apiRequest } from '../api-client.ts'
import { examples, WATCH, withNode } from '../common-options.ts'
import { EXIT } from '../exit.ts'
import { type ShowFlags, show, type WatchFlags, watch } from '../output.ts'
import { formatTable } from '../table.ts'

/** Adds the commands for traffic rules, which assign tenants to nodes. */
export function addTraffic(program: Command, finish: (exitCode: number) => void): void {
  const command = withNode(program.command('traffic'))
    .description('List or change the rules that assign tenants to nodes.')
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
    .action(async (flags) => finish(await traffic(flags)))
  withNode(command.command('set'))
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
    .action(async (prefix, _flags, own: Command) => finish(await setTraffic(prefix, own.optsWithGlobals())))
  withNode(command.command('remove'))
    .description('Remove a traffic rule, which assigns tenants to nodes.')
    .argument('<prefix>', 'tenant name prefix, as listed by `flockmq traffic`')
    .addHelpText('after', examples('flockmq traffic remove acme'))
    .action(async (prefix, _flags, own: Command) => finish(await removeTraffic(prefix, own.optsWithGlobals())))
}

async function traffic(flags: WatchFlags): Promise<number> {
  const query = () => apiRequest<TrafficList>(flags, { to: 'list traffic rules', path: '/traffic' })
  await watch(flags, { query, format: formatTraffic })
  return EXIT.ok
}

async function setTraffic(
  prefix: string,
  { tag, otherwise, ...flags }: ShowFlags & { tag: string; otherwise: string },
): Promise<number> {
  const request = { to: 'set a traffic rule', method: 'PUT', path: pathOf(prefix), body: { tag, otherwise } } as const
  const rule = await apiRequest<TrafficRuleInfo>(flags, request)
  return show(flags, rule, (set) => formatTraffic({ rules: [set] }))
}

async function removeTraffic(prefix: string, flags: ShowFlags): Promise<number> {
  const request = { to: 'remove a traffic rule', method: 'DELETE', path: pathOf(prefix) } as const
  return show(flags, await apiRequest<object>(flags, request), () => '')
}

function pathOf(prefix: string): string {
  return `/traffic/${encodeURIComponent(prefix)}`
}

export function formatTraffic({ rules }: TrafficList): string {
  if (rules.length === 0) return 'There are no rules: any node serves any tenant.\n'
  const rows = rules.map(({ prefix, tag, otherwise, nodes }) => {
    const named = nodes.map(({ node, reference }) => `${node} (${reference ?? 'without mqtt.rebalance.reference'})`)
    return [prefix, tag, otherwise, named.join(', ') || 'no node accepts clients']
  })
  return formatTable([['TENANTS', 'TAG', 'OTHERWISE', 'NODES'], ...rows])
}
