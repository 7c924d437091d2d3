import { Argument, Command, Option } from 'commander'
import { exampleFile, jsonSchema, printConfig } from '../config/index.ts'
import { version } from '../node/version.ts'
import { check } from './commands/check.ts'
import { addClients } from './commands/clients.ts'
import { addOperating } from './commands/cluster.ts'
import { configCheck } from './commands/config-check.ts'
import { members, showMember } from './commands/members.ts'
import { addMessages } from './commands/messages.ts'
import { passwd } from './commands/passwd.ts'
import { addQuotas } from './commands/quotas.ts'
import { services } from './commands/services.ts'
import { addSettings } from './commands/settings.ts'
import { start } from './commands/start.ts'
import { status, stop } from './commands/stop-status.ts'
import { addTraffic } from './commands/traffic-rules.ts'
import { collect, examples, integerFrom, WATCH, withConfig, withNode } from './common-options.ts'
import { completionScript, SHELLS } from './completion.ts'
import { startDaemon } from './daemon.ts'
import { normalizeFlagValues } from './flag-values.ts'
import { type ConfigFlags, loadFlags } from './load-config.ts'

const EXIT_CODES = `
Exit codes:
  0  done
  1  failed: a taken port, an unwritable folder, a stop that took too long; check: damage was found
  2  wrong command line or configuration; nothing was done
  3  no node runs on the data folder that is asked
  4  status: the node runs and is not ready; members: it is in no cluster yet; ranges: one has no leader,
     or there is none yet; explain: some subscriptions may be missing`

/** The command line. `finish` receives the exit code of the command that ran. */
export function createProgram(finish: (exitCode: number) => void): Command {
  const program = new Command('flockmq')
    .description('A clustered, multi-tenant MQTT broker (3.1, 3.1.1, 5.0).')
    .version(version(), '-V, --version', 'print the version')
    .helpOption('-h, --help', 'print help')
    .helpCommand('help [command]', 'print help for a command')
    .showHelpAfterError('(flockmq --help tells more)')
    .exitOverride()
    .addHelpText('after', `${EXIT_CODES}\n${examples('flockmq start', 'flockmq start --help')}`)
  addStart(program, finish)
  addControl(program, finish)
  addMembers(program, finish)
  addClients(program, finish)
  addMessages(program, finish)
  addOperating(program, finish)
  addSettings(program, finish)
  addQuotas(program, finish)
  addTraffic(program, finish)
  addCheck(program, finish)
  addPasswd(program, finish)
  addConfig(program, finish)
  addCompletion(program)
  normalizeFlagValues(program)
  return program
}

function addStart(program: Command, finish: (exitCode: number) => void): void {
  withConfig(program.command('start'))
    .description('Run a node: in this terminal, or in the background with --daemon.')
    .addOption(
      new Option('--seed <host:port>', 'a node to ask at first; may be repeated, instead of cluster.seeds').argParser(
        collect,
      ),
    )
    .option('--daemon', 'run in the background; return when it is ready, and print its pid')
    .option('--accept-loss', 'start although the disk lost acknowledged writes')
    .addHelpText(
      'after',
      examples(
        'flockmq start',
        'flockmq start -c /etc/flockmq.yml --data /var/lib/flockmq',
        'flockmq start --set mqtt.listeners.tcp.port=1884 --set log.level=debug',
        'FLOCKMQ_API_PORT=9000 flockmq start --daemon',
        'flockmq start -c conf/cluster.yml --seed 10.0.0.1:7946 --seed 10.0.0.2:7946',
      ),
    )
    .action(async (flags: ConfigFlags & { daemon?: boolean }) => {
      if (flags.daemon) finish(await startDaemon(flags))
      // At once: a log that nobody reads does not hold up a stop.
      else process.exit(await start(flags))
    })
}

function addControl(program: Command, finish: (exitCode: number) => void): void {
  withConfig(program.command('stop'))
    .description('Stop the node that runs on a data folder, and wait until it is gone.')
    .option('--timeout <seconds>', 'how long to wait', integerFrom(1), 30)
    .addHelpText('after', examples('flockmq stop', 'flockmq stop --data /var/lib/flockmq --timeout 60'))
    .action(async (flags) => finish(await stop(flags)))
  withNode(program.command('status'))
    .description('Tell whether a node runs and is ready.')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq status',
        'flockmq status --data /var/lib/flockmq --json',
        'flockmq status --api https://n1.example:8091 --token-file token',
      ),
    )
    .action(async (flags) => finish(await status(flags)))
}

function addMembers(program: Command, finish: (exitCode: number) => void): void {
  const command = withNode(program.command('members'))
    .description('List the nodes of the cluster, as one of them sees them.')
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText(
      'after',
      examples('flockmq members', 'flockmq members --data /var/lib/flockmq --json', 'flockmq members show n2'),
    )
    .action(async (flags) => finish(await members(flags)))
  withNode(command.command('show'))
    .description('Tell of one node: what it is for, who is connected, where it listens, whether it is ready.')
    .argument('<node>', 'name or id')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq members show n2'))
    .action(async (node, _flags, own: Command) => finish(await showMember(node, own.optsWithGlobals())))
  withNode(program.command('services'))
    .description('List where each service runs, with its share of the work.')
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq services', 'flockmq services --json'))
    .action(async (flags) => finish(await services(flags)))
}

function addCheck(program: Command, finish: (exitCode: number) => void): void {
  program
    .command('check')
    .description('Read everything on the data folder of a node that does not run, and tell what is damaged.')
    .argument('<folder>', 'data folder')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq check /var/lib/flockmq', 'flockmq check data --json'))
    .action(async (folder, flags) => finish(await check(folder, flags)))
}

function addPasswd(program: Command, finish: (exitCode: number) => void): void {
  program
    .command('passwd')
    .description("Add, change or delete a user in a file for plugins.auth: 'file'.")
    .argument('<file>', 'the file of users; made where it is missing')
    .argument('<user>', 'user name as at login: NAME, or TENANT/NAME')
    .option('--tenant <tenant>', 'tenant of the user; then the name may hold any /')
    .option('--delete', 'delete the user')
    .option('--stdin', 'read the password from standard input, up to the end of the line')
    .addHelpText(
      'after',
      examples('flockmq passwd users.yml alice', 'echo "$PASSWORD" | flockmq passwd users.yml acme/alice --stdin'),
    )
    .action(async (file, user, flags) => finish(await passwd({ ...flags, file, user })))
}

function addConfig(program: Command, finish: (exitCode: number) => void): void {
  const config = program
    .command('config')
    .description('Look at the configuration.')
    .addHelpText('after', examples('flockmq config print', 'flockmq config check -c my.yml'))
  withConfig(config.command('print'))
    .description('Print the configuration in force, every value with its source. Secrets are masked.')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq config print -c my.yml', 'flockmq config print --json'))
    .action((flags: ConfigFlags & { json?: boolean }) => {
      process.stdout.write(printConfig(loadFlags(flags), flags.json ? 'json' : 'yaml'))
    })
  withConfig(config.command('check'))
    .description('Check the configuration and the files that it names, and report every problem. Starts nothing.')
    .option('--no-files', 'skip certificates, users, plugins and the data directory, which may be on another machine')
    .addHelpText('after', examples('flockmq config check -c my.yml', 'flockmq config check -c my.yml --no-files'))
    .action(async (flags) => finish(await configCheck(flags)))
  config
    .command('schema')
    .description('Print the JSON Schema of the configuration file.')
    .addHelpText('after', examples('flockmq config schema > flockmq.schema.json'))
    .action(() => void process.stdout.write(`${JSON.stringify(jsonSchema(), null, 2)}\n`))
  config
    .command('example')
    .description('Print a commented configuration file with every key.')
    .option('--cluster', 'for one of three nodes')
    .addHelpText('after', examples('flockmq config example > my.yml', 'flockmq config example --cluster > node.yml'))
    .action((flags) => void process.stdout.write(exampleFile(flags.cluster ? 'cluster' : 'standalone')))
  config.action(() => {
    config.outputHelp({ error: true })
    finish(2)
  })
}

function addCompletion(program: Command): void {
  program
    .command('completion')
    .description('Print a script by which a shell completes commands and options.')
    .addArgument(new Argument('<shell>').choices(SHELLS))
    .addHelpText(
      'after',
      examples(
        'source <(flockmq completion bash)   # in ~/.bashrc',
        'source <(flockmq completion zsh)    # in ~/.zshrc, after compinit',
        'flockmq completion fish > ~/.config/fish/completions/flockmq.fish',
      ),
    )
    .action((shell) => void process.stdout.write(completionScript(program, shell)))
}
