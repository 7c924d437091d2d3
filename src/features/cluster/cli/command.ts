import type { Command, Finish } from '../../../command/commander.ts'
import { examples, WATCH, withNode } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { members, showMember } from './members.ts'
import { services } from './services.ts'

/** Adds `members` and `services`. */
export function addCluster(program: Command, finish: Finish): void {
  const command = withNode(topCommand(program, 'members', 'Cluster', 20))
    .description('List the nodes of the cluster and their state.')
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText(
      'after',
      examples('flockmq members', 'flockmq members --data /var/lib/flockmq --json', 'flockmq members show n2'),
    )
    .action(async (flags) => finish(await members(flags)))
  withNode(command.command('show'))
    .description("Show a node's roles, connections, listeners and health.")
    .argument('<node>', 'node name or id')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq members show n2'))
    .action(async (node, flags) => finish(await showMember(node, flags)))
  withNode(topCommand(program, 'services', 'Cluster', 30))
    .description('List the nodes that run each internal gRPC service, with their routing weight and load.')
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq services', 'flockmq services --json'))
    .action(async (flags) => finish(await services(flags)))
}
