import { type Command, type FlagsOf, Option } from '../../../command/commander.ts'
import {
  collect,
  examples,
  integerBetween,
  integerFrom,
  type TenantCommand,
  tenantVerbsOf,
  WATCH,
  YES,
} from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'
import type { QoS } from '../../../domain/message.ts'

/** The flags of a subcommand. */
export type Flags<Verb extends keyof ReturnType<typeof declareRules>> = FlagsOf<typeof declareRules, Verb>

export function declareRules(program: Command) {
  const parent = topCommand(program, 'rules', 'Messages', 60)
    .description('Manage the message rules, which rewrite, check and react to messages inside the broker.')
    .addHelpText(
      'after',
      examples('flockmq rules apply rules.yml', `flockmq rules test -t site/a/state -m '{"temp":31}'`, 'flockmq rules'),
    )
  const { add, addNamed } = tenantVerbsOf(parent, { tenant: 'tenant of the rules', name: 'rule name' }, 'list')

  const list = add(
    'list',
    'List rules in the order in which they run, with their counters and last errors.',
    '--tenant acme',
    '--watch',
  ).option(...WATCH)
  const show = addNamed('show', 'Show a rule: its definition, counters and last error.', 'hot', 'hot --json').option(
    ...WATCH,
  )
  const apply = add(
    'apply',
    'Create or update the rules of a file, all or none, and show what changes.',
    'rules.yml',
    'rules.yml --prune --dry-run',
    '- --tenant acme < rules.json',
  )
    .argument('[file]', 'rules in YAML or JSON, or - for standard input', '-')
    .option('--dry-run', 'check the rules and show the changes, but store nothing')
    .option('--prune', 'delete the stored rules that are not in the file; asks for confirmation')
    .option(...YES)
  const exportCommand = add(
    'export',
    'Print the stored rules as a file for `apply`.',
    '> rules.yml',
    '--tenant acme --json',
  )
  const enable = addNamed('enable', 'Enable a rule.', 'hot')
  const disable = addNamed('disable', 'Disable a rule. It keeps its place in the order.', 'hot')
  const deleteCommand = addNamed('delete', 'Delete a rule. Asks for confirmation.', 'hot', 'hot --yes').option(...YES)
  const test = withSample(
    add(
      'test',
      'Run a sample message through the rules, and show each step. Nothing is published. Exits with 1 if the message is refused or a rule fails.',
      `-t site/a/state -m '{"temp":31}'`,
      `--file rules.yml -t site/a/state -m '{"temp":31}' --previous '{"temp":31}'`,
    ),
  )
    .option('--file <file>', 'test the rules of this file instead of the stored ones; needs no running node')
    .option('--offline', "with --file: use no node, and so neither its configured rules nor the tenant's topic limits")
  return { list, show, apply, export: exportCommand, enable, disable, delete: deleteCommand, test }
}

/** Adds the options that describe a message. They are those of `flockmq pub`, except that `--file` holds the rules. */
function withSample(command: TenantCommand) {
  return command
    .requiredOption('-t, --topic <topic>', 'topic of the message')
    .option('-m, --message <text>', 'use this text as the payload')
    .option('--payload-file <path>', 'use the contents of this file as the payload')
    .option('-s, --stdin', 'use all of standard input as the payload')
    .option('-e, --empty', 'use an empty payload')
    .option('--previous <text>', 'payload of the preceding message on this topic, for rules with `changed`')
    .option('-q, --qos <level>', 'quality of service: 0, 1 or 2', integerBetween(0, 2) as (text: string) => QoS, 0)
    .option('-r, --retain', 'set the retain flag')
    .option('--expiry <seconds>', 'message expiry interval', integerFrom(0))
    .option('--content-type <type>', 'content type, such as application/json')
    .option('--response-topic <topic>', 'response topic')
    .addOption(new Option('--property <name=value>', 'user property; may be repeated').argParser(collect))
    .option('-i, --id <id>', 'client id of the publisher', 'test')
    .option('-u, --user <name>', 'user name of the publisher')
}
