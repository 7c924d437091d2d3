import type { Command, Finish } from '../../../command/commander.ts'
import { examples, WATCH, withTenant } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { explain } from './explain.ts'
import { addTop } from './top.ts'
import { addTraces } from './traces.ts'

/** Adds the commands that show where messages go, and what clients do. */
export function addDiagnostics(program: Command, finish: Finish): void {
  addExplain(program, finish)
  addTraces(program, finish)
  addTop(program, finish)
}

function addExplain(program: Command, finish: Finish): void {
  withTenant(topCommand(program, 'explain', 'Clients', 70), 'tenant of the topic')
    .description('Show the subscriptions that match a topic, with their clients and queues.')
    .argument('<topic>', 'topic name, without wildcards')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq explain sensors/kitchen', 'flockmq explain sensors/kitchen --json'))
    .action(async (topic, flags) => finish(await explain(topic, flags)))
}
