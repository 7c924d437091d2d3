import { type Command, Option } from 'commander'
import type { TrafficList, TrafficRuleInfo } from '../../admin/traffic-rules/traffic-rules-admin.ts'
import { askNode } from '../api-client.ts'
import { examples, WATCH, withNode } from '../common-options.ts'
import { EXIT } from '../exit.ts'
import { type ShowFlags, show, type WatchFlags, watch } from '../output.ts'
import { formatTable } from '../table.ts'

/** The commands about which nodes serve which tenants. */
export function addTraffic(program: Command, finish: (exitCode: number) => void): void {
  const command = withNode(program.command('traffic'))
    .description('List which tenants are served by which nodes; change that.')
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
    .description('Have tenants served by nodes with a tag. MQTT 5 clients that come elsewhere are told where to go.')
    .argument('<prefix>', "how the tenants' names begin; '*': all that no other rule fits")
    .requiredOption('--tag <tag>', 'one of node.tags, or zone=ZONE')
    .addOption(
      new Option(
        '--otherwise <who>',
        'who serves clients that cannot be sent there, as all of MQTT 3.x: any node, or none',
      )
        .choices(['any', 'none'])
        .default('any'),
    )
    .addHelpText('after', examples('flockmq traffic set acme --tag gold --otherwise none'))
    .action(async (prefix, _flags, own: Command) => finish(await setTraffic(prefix, own.optsWithGlobals())))
  withNode(command.command('remove'))
    .description('Remove a rule: its tenants are served as if it had never been.')
    .argument('<prefix>', 'as `flockmq traffic` shows it')
    .addHelpText('after', examples('flockmq traffic remove acme'))
    .action(async (prefix, _flags, own: Command) => finish(await removeTraffic(prefix, own.optsWithGlobals())))
}

async function traffic(flags: WatchFlags): Promise<number> {
  const look = () => askNode<TrafficList>(flags, { to: 'list traffic rules', path: '/traffic' })
  await watch(flags, { look, format: formatTraffic })
  return EXIT.ok
}

async function setTraffic(
  prefix: string,
  { tag, otherwise, ...flags }: ShowFlags & { tag: string; otherwise: string },
): Promise<number> {
  const request = { to: 'set a traffic rule', method: 'PUT', path: pathOf(prefix), body: { tag, otherwise } } as const
  const rule = await askNode<TrafficRuleInfo>(flags, request)
  return show(flags, rule, (set) => formatTraffic({ rules: [set] }))
}

async function removeTraffic(prefix: string, flags: ShowFlags): Promise<number> {
  const request = { to: 'remove a traffic rule', method: 'DELETE', path: pathOf(prefix) } as const
  return show(flags, await askNode<object>(flags, request), () => '')
}

function pathOf(prefix: string): string {
  return `/traffic/${encodeURIComponent(prefix)}`
}

export function formatTraffic({ rules }: TrafficList): string {
  if (rules.length === 0) return 'There are no rules: any node serves any tenant.\n'
  const rows = rules.map(({ prefix, tag, otherwise, nodes }) => {
    const named = nodes.map(({ node, reference }) => `${node} (${reference ?? 'without mqtt.rebalance.reference'})`)
    return [prefix, tag, otherwise, named.join(', ') || 'none takes clients']
  })
  return formatTable([['TENANTS', 'TAG', 'OTHERWISE', 'NODES'], ...rows])
}
