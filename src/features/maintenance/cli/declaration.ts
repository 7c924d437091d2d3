import type { Command } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'

export function declareSafeToStop(program: Command) {
  return withNode(topCommand(program, 'safe-to-stop', 'Node', 90))
    .description('Check that no range with three or more voters loses its quorum if this node stops.')
    .option('--wait', 'wait until the node can be stopped, and reserve that permission for two minutes')
    .option('--while-resolves <name>', 'with --wait: stop waiting when this DNS name has had no address for 8 s')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq safe-to-stop --wait && flockmq drain && flockmq stop'))
}
