import { type Command, Option } from '../../../command/commander.ts'
import { collect, examples, withNode } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'

export function declareDoctor(program: Command) {
  const seed = new Option('--seed <host:port>', 'for a stopped node: a seed to probe, as for start; may be repeated')
  return withNode(topCommand(program, 'doctor', 'Node', 60))
    .description('Check a node and its cluster, and report what is wrong and what to do.')
    .addOption(seed.argParser(collect).conflicts('api'))
    .option('--bundle <file>', 'also save what a bug report needs from all nodes to a new JSON file')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq doctor -c flockmq.yml',
        'flockmq doctor --api https://n1.example:8091 --token-file token --bundle report.json',
      ),
    )
}
