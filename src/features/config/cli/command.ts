import type { Result } from '../../../api-client/client.ts'
import { escapeLines } from '../../../base/text/escape.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, withConfig, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { inspectFlags, launchOf, loadFlags } from '../../../command/load-config.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { printFailure, printWarnings } from '../../../command/report-error.ts'
import { formatJson } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { findAccessNotes } from '../../../config/access-notes.ts'
import { exampleFile, jsonSchema, printConfig } from '../../../config/index.ts'
import { TOKEN_FILE } from '../../../data-dir/token-file.ts'

type ReloadResult = Result<'POST /config/reload'>

export function addConfig(program: Command, finish: Finish) {
  const config = topCommand(program, 'config', 'Configuration and help', 10)
    .description('Print, check, reload, export or generate a configuration.')
    .addHelpText('after', examples('flockmq config print', 'flockmq config check -c my.yml'))
  withNode(config.command('print'))
    .description('Print the effective configuration with the source of each value. Secrets are masked.')
    .option('--running', 'print what the running node uses, instead of reading the file; implied by --api')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq config print -c my.yml', 'flockmq config print --running --json'))
    .action(async (flags) => {
      if (flags.running || flags.api !== undefined) finish(await printRunningConfig(flags))
      else process.stdout.write(printConfig(loadFlags(flags), flags.json ? 'json' : 'yaml'))
    })
  withNode(config.command('reload'))
    .description('Make a running node apply its changed configuration file, and list the keys that need a restart.')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq config reload -c my.yml',
        'flockmq config reload --api https://n2.example:8091 --token-file token',
      ),
    )
    .action(async (flags) => finish(await configReload(flags)))
  const applyCommand = withNode(config.command('apply'))
    .description("Apply the values that all nodes' files have, but that are not in force. This can delete data.")
    .option('--dry-run', 'list the values, and change nothing')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq config apply --dry-run', 'flockmq config apply'))
  applyCommand.action(async (flags) => finish(await configApply(flags)))
  withNode(config.command('export'))
    .description(
      "Print the cluster's tenant settings, user roles, message rules, streams, groups and connectors as a configuration file, with references in place of secrets.",
    )
    .option('--tenant <name>', 'export only this tenant, and the settings for all tenants')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq config export > definitions.yml'))
    .action(async (flags) => finish(await configExport(flags)))
  const checkCommand = withConfig(config.command('check'))
    .description('Validate the configuration and the files that it refers to, without starting a node.')
    .option(
      '--no-files',
      'do not check certificates, users, plugins and the data directory, which may be on another machine',
    )
    .addHelpText('after', examples('flockmq config check -c my.yml', 'flockmq config check -c my.yml --no-files'))
  checkCommand.action(async (flags) => finish(await configCheck(flags)))
  config
    .command('schema')
    .description('Print the JSON Schema of the configuration file.')
    .addHelpText('after', examples('flockmq config schema > flockmq.schema.json'))
    .action(() => void process.stdout.write(`${JSON.stringify(jsonSchema(), null, 2)}\n`))
  config
    .command('example')
    .description('Print a commented configuration file with every key.')
    .option('--cluster', 'print the example for a three-node cluster')
    .addHelpText('after', examples('flockmq config example > my.yml', 'flockmq config example --cluster > node.yml'))
    .action((flags) => void process.stdout.write(exampleFile(flags.cluster ? 'cluster' : 'standalone')))
  config.action(() => {
    config.outputHelp({ error: true })
    finish(2)
  })
  return { apply: applyCommand, check: checkCommand }
}

/** Reports every problem of the configuration and of the files that it names. Warnings do not change the exit code. */
async function configCheck(flags: FlagsOf<typeof addConfig, 'check'>): Promise<number> {
  const loaded = inspectFlags(flags)
  const { config, warnings } = loaded
  const problems = flags.files
    ? await (await import('../check-start.ts')).checkStart(loaded, launchOf(flags), warnings)
    : loaded.problems
  printWarnings(warnings)
  if (problems.length > 0) {
    printFailure(problems.join('\n'))
    return EXIT.usage
  }
  const notes = findAccessNotes(config, TOKEN_FILE).map((note) => `note: ${note}\n`)
  process.stdout.write(escapeLines(`The configuration is valid.\n${notes.join('')}`))
  return EXIT.ok
}

async function configReload(flags: ShowFlags): Promise<number> {
  const result = await apiRequest(flags, 'POST /config/reload', {
    to: 'reload the configuration',
    tokenHint: 'if you replaced it in the configuration, pass the previous one with --token-file',
  })
  if (!flags.json) printWarnings(result.warnings)
  return show(flags, result, formatReload)
}

async function configApply(flags: FlagsOf<typeof addConfig, 'apply'>): Promise<number> {
  const query = flags.dryRun ? ({ dryRun: 'true' } as const) : {}
  const result = await apiRequest(flags, 'POST /config/apply', { query, to: 'apply the configuration' })
  return show(flags, result, ({ subjects, changes }) => {
    if (subjects === 0) return 'Nothing to apply: every value on which all files agree is in force\n'
    const outcome = flags.dryRun
      ? 'Dry run: nothing was changed. Without --dry-run, the values of the files apply'
      : 'The nodes now apply the values of the files: check the result with `flockmq status`'
    return [...changes, outcome].map((line) => `${line}\n`).join('')
  })
}

async function configExport(flags: ShowFlags & { tenant?: string }): Promise<number> {
  const result = await apiRequest(flags, 'GET /config/export', {
    query: { tenant: flags.tenant },
    to: 'export the configuration',
  })
  if (!flags.json) printWarnings(result.warnings)
  // Escaping for a terminal would change the file's values.
  process.stdout.write(flags.json ? formatJson(result, 2) : result.yaml)
  return EXIT.ok
}

async function printRunningConfig(flags: ShowFlags): Promise<number> {
  const { yaml, ...running } = await apiRequest(flags, 'GET /config', { to: 'read the configuration' })
  const pending = running.restartRequired.map((key) => `# Changed, but needs a restart: ${key}\n`)
  return show(flags, running, () => `# In effect on node ${running.node}\n${pending.join('')}${yaml}`)
}

function formatReload({ node, applied, files, restartRequired }: ReloadResult): string {
  const lines = [
    ...applied.map((key) => `applied        ${key}\n`),
    ...files.map((key) => `loaded files   ${key}\n`),
    ...restartRequired.map((key) => `needs restart  ${key}\n`),
  ]
  return `Reloaded the configuration of node ${node}${lines.length === 0 ? ': nothing has changed' : ''}.\n${lines.join('')}`
}
