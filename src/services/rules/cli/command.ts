import { type Command, Option } from 'commander'
import { apiRequest } from '../../../cli/api-client.ts'
import {
  collect,
  examples,
  integerBetween,
  integerFrom,
  type TenantFlags,
  tenantVerbsOf,
  WATCH,
  withTenantTitle,
  YES,
} from '../../../cli/common-options.ts'
import { CHANGE_MS_MAX } from '../../../cli/definitions.ts'
import { EXIT } from '../../../cli/exit.ts'
import { show, type WatchFlags, watch } from '../../../cli/output.ts'
import { confirmLoss } from '../../../cli/prompt.ts'
import { formatLine } from '../../../cli/table.ts'
import { exportRules } from './export.ts'
import { fetchRule, fetchRules, storedRules, warnOfUnreachable } from './stored.ts'
import { formatRule, formatRules } from './tables.ts'

/** Adds the commands for rules. `apply` and `test` are imported lazily, so that other commands start faster. */
export function addRules(program: Command, finish: (exitCode: number) => void): void {
  const parent = program
    .command('rules')
    .description('Rewrite, check and react to messages inside the broker.')
    .addHelpText(
      'after',
      examples('flockmq rules apply rules.yml', `flockmq rules test -t site/a/state -m '{"temp":31}'`, 'flockmq rules'),
    )
  const { add, addNamed } = tenantVerbsOf(parent, { tenant: 'tenant of the rules', name: 'rule name' }, 'list')

  add(
    'list',
    'List rules in the order in which they run, with their counters and last errors.',
    '--tenant acme',
    '--watch',
  )
    .option(...WATCH)
    .action(async (flags) => finish(await list(flags)))
  addNamed('show', 'Show a rule: its definition, counters and last error.', 'hot', 'hot --json')
    .option(...WATCH)
    .action(async (name, flags) => finish(await showRule(name, flags)))
  add(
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
    .action(async (file, _flags, own) => {
      const { applyRules } = await import('./apply.ts')
      finish(await applyRules(file, flagsOf(own)))
    })
  add('export', 'Print the stored rules as a file for `apply`.', '> rules.yml', '--tenant acme --json').action(
    async (flags) => finish(await exportRules(flags)),
  )
  addNamed('enable', 'Enable a rule.', 'hot').action(async (name, flags) => finish(await setEnabled(name, true, flags)))
  addNamed('disable', 'Disable a rule. It keeps its place in the order.', 'hot').action(async (name, flags) =>
    finish(await setEnabled(name, false, flags)),
  )
  addNamed('delete', 'Delete a rule. Asks for confirmation.', 'hot', 'hot --yes')
    .option(...YES)
    .action(async (name, flags) => finish(await deleteRule(name, flags)))
  withSample(
    add(
      'test',
      'Run a sample message through the rules, and show each step. Nothing is published. Exits with 1 if the message is refused or a rule fails.',
      `-t site/a/state -m '{"temp":31}'`,
      `--file rules.yml -t site/a/state -m '{"temp":31}' --previous '{"temp":31}'`,
    ),
  )
    .option('--file <file>', 'test the rules of this file instead of the stored ones; needs no running node')
    .option('--offline', "with --file: use no node, and so neither its configured rules nor the tenant's topic limits")
    .action(async (_flags, own) => {
      const { testRules } = await import('./test.ts')
      finish(await testRules(flagsOf(own)))
    })
}

/** Adds the options that describe a message. They are those of `flockmq pub`, except that `--file` holds the rules. */
function withSample(command: Command): Command {
  return command
    .requiredOption('-t, --topic <topic>', 'topic of the message')
    .option('-m, --message <text>', 'use this text as the payload')
    .option('--payload-file <path>', 'use the contents of this file as the payload')
    .option('-s, --stdin', 'use all of standard input as the payload')
    .option('-e, --empty', 'use an empty payload')
    .option('--previous <text>', 'payload of the preceding message on this topic, for rules with `changed`')
    .option('-q, --qos <level>', 'quality of service: 0, 1 or 2', integerBetween(0, 2), 0)
    .option('-r, --retain', 'set the retain flag')
    .option('--expiry <seconds>', 'message expiry interval', integerFrom(0))
    .option('--content-type <type>', 'content type, such as application/json')
    .option('--response-topic <topic>', 'response topic')
    .addOption(new Option('--property <name=value>', 'user property; may be repeated').argParser(collect))
    .option('-i, --id <id>', 'client id of the publisher', 'test')
    .option('-u, --user <name>', 'user name of the publisher')
}

function flagsOf<Flags extends TenantFlags>(own: Command): Flags & { hasTenant: boolean } {
  return { ...own.opts<Flags>(), hasTenant: own.getOptionValueSource('tenant') === 'cli' }
}

async function list(flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchRules(flags), format: withTenantTitle(flags, formatRules) })
  return EXIT.ok
}

async function showRule(name: string, flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchRule(name, flags), format: formatRule })
  return EXIT.ok
}

async function setEnabled(name: string, enabled: boolean, flags: TenantFlags): Promise<number> {
  const { tenant } = flags
  const { rule, version } = await fetchRule(name, flags)
  const verb = enabled ? 'enable' : 'disable'
  const saved = await apiRequest(flags, 'PUT /tenants/{tenant}/rules/{name}', {
    to: `${verb} a rule`,
    params: { tenant, name },
    query: { version },
    body: { ...rule, enabled },
    msMax: CHANGE_MS_MAX,
  })
  warnOfUnreachable(saved)
  return show(flags, saved, () => formatLine(`${verb}d rule ${name} of tenant ${tenant}`))
}

async function deleteRule(name: string, flags: TenantFlags & { yes?: boolean }): Promise<number> {
  const { tenant } = flags
  // The node refuses to delete any other rule, so there is nothing to confirm.
  if (!flags.yes && storedRules(await fetchRules(flags)).some((rule) => rule.name === name))
    await confirmLoss(`Deleting rule ${name} discards its definition, which \`flockmq rules disable\` would keep`)
  const saved = await apiRequest(flags, 'DELETE /tenants/{tenant}/rules/{name}', {
    to: 'delete a rule',
    params: { tenant, name },
    msMax: CHANGE_MS_MAX,
  })
  warnOfUnreachable(saved)
  return show(flags, saved, () => formatLine(`deleted rule ${name} of tenant ${tenant}`))
}
