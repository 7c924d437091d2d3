import { type Command, Option } from 'commander'
import { recover } from '../../../cli/commands/recover.ts'
import { collect, examples, integerFrom, WATCH, withNode } from '../../../cli/common-options.ts'
import { STATEFUL_ROLES } from '../../../cluster/roles.ts'
import { KEY_SPACE_NAMES } from '../../../kv/key-spaces.ts'
import { addMaintenanceCommands } from '../../maintenance/cli/command.ts'
import { rebalance } from '../../maintenance/cli/rebalance.ts'
import { balancers, rules, setRule, unsetRule } from './balancers.ts'
import { decommission } from './decommission.ts'
import { addGates } from './feature-gates.ts'
import { actOnRange, explainRange, ranges } from './ranges.ts'
import { stores } from './stores.ts'

type Finish = (exitCode: number) => void

/** Adds the commands that manage ranges, stores, balancers and cluster membership. */
export function addClusterCommands(program: Command, finish: Finish): void {
  addRanges(program, finish)
  addStores(program, finish)
  addBalancers(program, finish)
  addDecommission(program, finish)
  addRebalance(program, finish)
  addMaintenanceCommands(program, finish)
  addGates(program, finish)
  addRecover(program, finish)
}

function addRanges(program: Command, finish: Finish): void {
  const command = withNode(program.command('ranges'))
    .description('List the ranges (replicated shards of the data) and the state of each replica.')
    .addOption(
      new Option(
        '--service <name>',
        'only ranges of this service, such as dist (subscriptions), inbox (sessions) or retain',
      ).choices(['cluster', ...STATEFUL_ROLES, ...KEY_SPACE_NAMES]),
    )
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText(
      'after',
      examples(
        'flockmq ranges',
        'flockmq ranges --service inbox --watch',
        'flockmq ranges --data /var/lib/flockmq --json',
        'flockmq ranges explain dist-1',
      ),
    )
    .action(async (flags) => finish(await ranges(flags)))
  withNode(command.command('explain'))
    .description("Show the leader of a range, its lagging replicas, and the balancers' next steps.")
    .argument('<id>', 'range')
    .addHelpText('after', examples('flockmq ranges explain inbox-1', 'flockmq ranges explain dist-1 --json'))
    .option('--json', 'print JSON')
    .action(async (id, _flags, own: Command) => finish(await explainRange(id, own.optsWithGlobals())))
  addRangeActions(command, finish)
}

function addRangeActions(command: Command, finish: Finish): void {
  const add = (name: 'split' | 'transfer' | 'move' | 'merge', description: string, ...shown: string[]) =>
    withNode(command.command(name))
      .description(description)
      .argument('<id>', 'range')
      .addHelpText('after', examples(...shown.map((line) => `flockmq ranges ${name} ${line}`)))
      .action(async (id, _flags, own: Command) => {
        const { at, middle, from, to, ...flags } = own.optsWithGlobals()
        finish(await actOnRange(id, name, { at: middle ? 'middle' : at, from, to }, flags))
      })
  add('split', 'Split a range (a replicated shard of the data) in two.', 'inbox-1 --middle', 'dist-1 --at 61636d6500')
    .addOption(new Option('--at <key>', 'first key of the right-hand range, in hexadecimal').conflicts('middle'))
    .option('--middle', 'split into two halves of about equal size')
  add('transfer', 'Transfer the leadership of a range to another voter.', 'dist-1 --to n2').requiredOption(
    '--to <node>',
    'node of the new leader (name or id)',
  )
  add(
    'move',
    'Move a replica to another node. The balancer range-spread may move it back. Quiet ranges follow the meta range.',
    'dist-1 --from n1 --to n4',
  )
    .requiredOption('--from <node>', 'source node (name or id)')
    .requiredOption('--to <node>', 'target node (name or id)')
  add(
    'merge',
    'Merge a range (data shard) with the next one in key order. Both must have their replicas on the same nodes.',
    'inbox-1',
  )
}

function addStores(program: Command, finish: Finish): void {
  withNode(program.command('stores'))
    .description("List each node's store with its size, free space and replica counts.")
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq stores', 'flockmq stores --watch'))
    .action(async (flags) => finish(await stores(flags)))
}

function addBalancers(program: Command, finish: Finish): void {
  const command = withNode(program.command('balancers'))
    .description('List or configure the balancers, which split ranges and move replicas and leaders between nodes.')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq balancers',
        'flockmq balancers off load-split',
        'flockmq balancers set services.inbox.voters 5',
        'flockmq balancers set replaceDeadAfterMs 600000',
        'flockmq balancers rules --json',
      ),
    )
    .action(async (flags) => finish(await balancers(flags)))
  for (const [name, value] of [
    ['on', 'true'],
    ['off', 'false'],
  ] as const) {
    withNode(command.command(name))
      .description(`Turn a balancer ${name} for the whole cluster.`)
      .argument('<name>', 'balancer')
      .addHelpText('after', examples(`flockmq balancers ${name} leader-spread`))
      .action(async (balancer, _flags, own: Command) => {
        finish(await setRule(`enabled.${balancer}`, value, own.optsWithGlobals()))
      })
  }
  withNode(command.command('set'))
    .description('Set a balancer rule for the whole cluster.')
    .argument('<rule>', 'rule name, as listed by `flockmq balancers rules`')
    .argument('<value>', 'new value')
    .addHelpText('after', examples('flockmq balancers set services.dist.splitBytes 268435456'))
    .action(async (rule, value, _flags, own: Command) => finish(await setRule(rule, value, own.optsWithGlobals())))
  withNode(command.command('unset'))
    .description('Reset a balancer rule to its configured or default value.')
    .argument('<rule>', 'rule name, as listed by `flockmq balancers rules`')
    .addHelpText('after', examples('flockmq balancers unset services.dist.splitBytes'))
    .action(async (rule, _flags, own: Command) => finish(await unsetRule(rule, own.optsWithGlobals())))
  withNode(command.command('rules'))
    .description('List the balancer rules in effect, and where each value was set.')
    .addHelpText('after', examples('flockmq balancers rules', 'flockmq balancers rules --json'))
    .action(async (_flags, own: Command) => finish(await rules(own.optsWithGlobals())))
}

function addRebalance(program: Command, finish: Finish): void {
  withNode(program.command('rebalance'))
    .description('Even out client connections across nodes, and wait for completion.')
    .option('--dry-run', 'only show how many connections each node has and would move')
    .option(
      '--spread <percent>',
      'move connections off nodes this far above the mean (default: mqtt.rebalance.spreadPercent)',
      integerFrom(0),
    )
    .option(
      '--rate <count>',
      'connections moved per second and node (default: mqtt.rebalance.perSecond)',
      integerFrom(1),
    )
    .option('--cancel', 'cancel a rebalance in progress')
    .option('--json', 'print one JSON line per second')
    .addHelpText(
      'after',
      examples('flockmq rebalance --dry-run', 'flockmq rebalance --spread 10 --rate 200', 'flockmq rebalance --cancel'),
    )
    .action(async (flags) => finish(await rebalance(flags)))
}

function addRecover(program: Command, finish: Finish): void {
  program
    .command('recover')
    .description('LAST RESORT: make a stopped node the only voter of ranges that have permanently lost quorum.')
    .argument('<directory>', 'data directory of the stopped node')
    .addOption(new Option('--range <id>', 'range to recover; may be repeated').argParser(collect))
    .option('--all', 'recover every range that has a replica in the data directory')
    .option('--yes', 'apply the recovery; without this flag, only show the plan')
    .option('--force', 'also recover ranges whose other voters appear to be running')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq recover /var/lib/flockmq --all',
        'flockmq recover /var/lib/flockmq --range inbox-1 --range dist-1 --yes',
      ),
    )
    .action(async (folder, flags) => finish(await recover(folder, flags)))
}

function addDecommission(program: Command, finish: Finish): void {
  withNode(program.command('decommission'))
    .description('Move all replicas off a node and remove it from the cluster permanently.')
    .argument('<node>', 'node name or id')
    .option('--cancel', 'cancel a decommission that has not finished')
    .option('--yes', 'proceed even if ranges end up with fewer replicas')
    .option('--json', 'print one JSON line per change')
    .addHelpText(
      'after',
      examples('flockmq decommission n3', 'flockmq decommission n3 --yes --json', 'flockmq decommission n3 --cancel'),
    )
    .action(async (node, flags) => finish(await decommission(node, flags)))
}
