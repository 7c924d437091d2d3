import type { Command, Finish } from '../../../command/commander.ts'
import { examples, WATCH, withNode } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { balancers, rules, setRule, unsetRule } from './balancers.ts'
import { addDecommission } from './decommission.ts'
import { addGates } from './feature-gates.ts'
import { addRangeList } from './ranges.ts'
import { stores } from './stores.ts'

/** Adds the commands that manage ranges, stores, balancers, decommissions and feature gates. */
export function addRanges(program: Command, finish: Finish): void {
  addRangeList(program, finish)
  addStores(program, finish)
  addBalancers(program, finish)
  addDecommission(program, finish)
  addGates(program, finish)
}

function addStores(program: Command, finish: Finish): void {
  withNode(topCommand(program, 'stores', 'Cluster', 50))
    .description("List each node's store with its size, free space and replica counts.")
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq stores', 'flockmq stores --watch'))
    .action(async (flags) => finish(await stores(flags)))
}

function addBalancers(program: Command, finish: Finish): void {
  const command = withNode(topCommand(program, 'balancers', 'Cluster', 60))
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
      .action(async (balancer, flags) => {
        finish(await setRule(`enabled.${balancer}`, value, flags))
      })
  }
  withNode(command.command('set'))
    .description('Set a balancer policy for the whole cluster.')
    .argument('<policy>', 'policy name, as listed by `flockmq balancers rules`')
    .argument('<value>', 'new value')
    .addHelpText('after', examples('flockmq balancers set services.dist.splitBytes 268435456'))
    .action(async (rule, value, flags) => finish(await setRule(rule, value, flags)))
  withNode(command.command('unset'))
    .description('Reset a balancer policy to its configured or default value.')
    .argument('<policy>', 'policy name, as listed by `flockmq balancers rules`')
    .addHelpText('after', examples('flockmq balancers unset services.dist.splitBytes'))
    .action(async (rule, flags) => finish(await unsetRule(rule, flags)))
  withNode(command.command('rules'))
    .description('List the balancer policies in effect, and where each value was set.')
    .addHelpText('after', examples('flockmq balancers rules', 'flockmq balancers rules --json'))
    .action(async (flags) => finish(await rules(flags)))
}
