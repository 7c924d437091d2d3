import { Argument, Command, Option } from 'commander'
import { exampleFile, jsonSchema, printConfig } from '../config/index.ts'
import { version } from '../node/version.ts'
import { addAudit } from '../services/audit/cli/command.ts'
import { addBackup, addRestore } from '../services/backup/cli/command.ts'
import { addSalvage } from '../services/backup/cli/salvage/command.ts'
import { addBans } from '../services/bans/cli/command.ts'
import { addCerts } from '../services/certificates/cli/command.ts'
import { addClients } from '../services/clients/cli/command.ts'
import { members, showMember } from '../services/cluster/cli/members.ts'
import { services } from '../services/cluster/cli/services.ts'
import { configCheck } from '../services/config/cli/check.ts'
import { configApply, configReload, printRunningConfig } from '../services/config/cli/running.ts'
import { addConnectors } from '../services/connectors/cli/command.ts'
import { addDoctor } from '../services/doctor/cli/command.ts'
import { addEvents } from '../services/events/cli/command.ts'
import { addGroups } from '../services/groups/cli/command.ts'
import { addImport } from '../services/import/cli/command.ts'
import { addMessages } from '../services/messages/cli/command.ts'
import { addPresence } from '../services/presence/cli/command.ts'
import { addQueues } from '../services/queues/cli/command.ts'
import { addClusterCommands } from '../services/ranges/cli/command.ts'
import { addRules } from '../services/rules/cli/command.ts'
import { addStreams } from '../services/streams/cli/command.ts'
import { addLimits } from '../services/tenants/cli/limits.ts'
import { addQuotas } from '../services/tenants/cli/quotas.ts'
import { addSettings } from '../services/tenants/cli/settings.ts'
import { addTraffic } from '../services/traffic/cli/command.ts'
import { addUsage } from '../services/usage/cli/command.ts'
import { passwd } from '../services/users/cli/passwd.ts'
import { addRoles } from '../services/users/cli/roles.ts'
import { generateOption } from '../services/users/cli/show-secret.ts'
import { addTokens } from '../services/users/cli/tokens.ts'
import { addUsers } from '../services/users/cli/users.ts'
import { addBench } from './bench/command.ts'
import { check } from './commands/check.ts'
import { start } from './commands/start.ts'
import { status, stop } from './commands/stop-status.ts'
import { collect, examples, integerBetween, integerFrom, WATCH, withConfig, withNode } from './common-options.ts'
import { completionScript, SHELLS } from './completion.ts'
import { startDaemon } from './daemon.ts'
import { normalizeFlagValues } from './flag-values.ts'
import { addInit } from './init/command.ts'
import { addInvite } from './invite/command.ts'
import { type ConfigFlags, loadFlags } from './load-config.ts'
import { addLocalCluster } from './local-cluster/command.ts'
import { instanceSettings, NODES_MAX } from './local-cluster/plan.ts'
import type { ShowFlags } from './output.ts'
import { checkTypedNames, EXACT } from './typed-names.ts'

const EXIT_CODES = `
Exit codes:
  0  success
  1  failure, such as a port in use or a shutdown timeout; check: damage was found
  2  invalid command line or configuration; nothing was done
  3  no running node was found
  4  status: the node is not ready; members: it is not in a cluster yet;
     ranges: a range has no leader, or none exists yet; explain: the list may be incomplete;
     safe-to-stop: a quorum needs the node; salvage: the backup may be incomplete;
     request: no reply arrived in time; doctor: it has found an error`

/** The headings of `flockmq --help` with their commands, in display order. */
const COMMAND_GROUPS = {
  'Node:': ['init', 'invite', 'start', 'stop', 'status', 'doctor', 'log-level', 'drain', 'safe-to-stop'],
  'Messages:': ['pub', 'sub', 'request', 'retained', 'delayed', 'rules', 'streams', 'connectors', 'bench'],
  'Clients:': [
    'sessions',
    'queues',
    'groups',
    'presence',
    'subs',
    'kick',
    'explain',
    'events',
    'trace',
    'traces',
    'top',
  ],
  'Tenants and users:': [
    'tenants',
    'settings',
    'quotas',
    'usage',
    'limits',
    'traffic',
    'users',
    'roles',
    'tokens',
    'bans',
    'audit',
    'passwd',
  ],
  'Cluster:': ['cluster', 'members', 'services', 'ranges', 'stores', 'balancers', 'rebalance', 'decommission', 'gates'],
  'Backup:': ['backup', 'restore', 'salvage'],
  'Offline repair:': ['check', 'recover'],
  'Configuration and help:': ['config', 'certs', 'import', 'completion', 'version', 'help'],
}

/** Defines the command line. `finish` receives the exit code of the command that ran. */
export function createProgram(finish: (exitCode: number) => void): Command {
  const program = new Command('flockmq')
    .description('A clustered, multi-tenant MQTT broker (3.1, 3.1.1, 5.0).')
    .version(version(), '-V, --version', 'print the version')
    .helpOption('-h, --help', 'print help')
    .commandsGroup('Configuration and help:')
    .helpCommand('help [command]', 'print help for a command')
    .showHelpAfterError('(run flockmq --help for usage)')
    .exitOverride()
    .addHelpText('after', `${EXIT_CODES}\n${examples('flockmq start', 'flockmq start --help')}`)
  addInit(program, finish)
  addInvite(program, finish)
  addStart(program, finish)
  addControl(program, finish)
  addDoctor(program, finish)
  addMembers(program, finish)
  addClients(program, finish)
  addQueues(program, finish)
  addGroups(program, finish)
  addPresence(program, finish)
  addMessages(program, finish)
  addRules(program, finish)
  addStreams(program, finish)
  addConnectors(program, finish)
  addBench(program, finish)
  addLocalCluster(program, finish)
  addClusterCommands(program, finish)
  addSettings(program, finish)
  addQuotas(program, finish)
  addLimits(program, finish)
  addTraffic(program, finish)
  addBans(program, finish)
  addAudit(program, finish)
  addEvents(program, finish)
  addUsage(program, finish)
  addUsers(program, finish)
  addRoles(program, finish)
  addTokens(program, finish)
  addBackup(program, finish)
  addRestore(program, finish)
  addSalvage(program, finish)
  addCheck(program, finish)
  addPasswd(program, finish)
  addConfig(program, finish)
  addCerts(program, finish)
  addImport(program, finish)
  addCompletion(program)
  addVersion(program)
  normalizeFlagValues(program)
  checkTypedNames(program)
  groupCommands(program)
  return program
}

/**
 * Groups the commands under headings in the help text. It also sorts `program.commands`, because the Commander library
 * prints headings and commands in that order.
 */
function groupCommands(program: Command): void {
  const order = Object.values(COMMAND_GROUPS).flat()
  const commands = program.commands as Command[]
  commands.sort((a, b) => order.indexOf(a.name()) - order.indexOf(b.name()))
  for (const [heading, names] of Object.entries(COMMAND_GROUPS)) {
    for (const command of commands) if (names.includes(command.name())) command.helpGroup(heading)
  }
}

function addStart(program: Command, finish: (exitCode: number) => void): void {
  withConfig(program.command('start'))
    .description('Start a node, in the foreground or with --daemon in the background.')
    .addOption(
      new Option(
        '--seed <host:port>',
        'address of a cluster node to join; may be repeated; overrides cluster.seeds',
      ).argParser(collect),
    )
    .addOption(
      new Option(
        '--instance <number>',
        `run as node N (1 to ${NODES_MAX}) of this machine: name nN, data directory ./nN, MQTT port 1882+N, and other ports of its own`,
      )
        .argParser(integerBetween(1, NODES_MAX))
        .conflicts('join'),
    )
    .option(
      '--join <file>',
      'start from a file of `flockmq invite`, unpacked once into flockmq-HOST beside it, or to -c',
    )
    .option('--daemon', 'run in the background; wait until the node is ready, then print its pid')
    .option('--accept-loss', 'accept data loss: start even though the disk has lost acknowledged writes')
    .addHelpText(
      'after',
      examples(
        'flockmq start',
        'flockmq start -c /etc/flockmq.yml --data /var/lib/flockmq',
        'flockmq start --set mqtt.listeners.tcp.port=1884 --set log.level=debug',
        'FLOCKMQ_API_PORT=9000 flockmq start --daemon',
        'flockmq start --instance 2 --seed 127.0.0.1:7946 --daemon',
        'flockmq start --join beta.invite --daemon',
        'flockmq start -c conf/cluster.yml --seed 10.0.0.1:7946 --seed 10.0.0.2:7946',
      ),
    )
    .action(async (flags: ConfigFlags & { daemon?: boolean; instance?: number; join?: string }) => {
      // The last setting of a key wins, so --set and --data override those of the instance.
      if (flags.instance !== undefined) flags.set = [...instanceSettings(flags.instance), ...(flags.set ?? [])]
      if (flags.join !== undefined)
        flags.config = await (await import('./invite/join.ts')).acceptInvitation(flags.join, flags)
      if (flags.daemon) finish(await startDaemon(flags))
      // Exit without flushing standard output, so that a blocked log pipe cannot delay the shutdown.
      else process.exit(await start(flags))
    })
}

function addControl(program: Command, finish: (exitCode: number) => void): void {
  withConfig(program.command('stop'))
    .description('Stop the node that uses a data directory, and wait for it to exit.')
    .option('--timeout <seconds>', 'how long to wait for the node to exit', integerFrom(1), 30)
    .addHelpText('after', examples('flockmq stop', 'flockmq stop --data /var/lib/flockmq --timeout 60'))
    .action(async (flags) => finish(await stop(flags)))
  withNode(program.command('status'))
    .description('Show whether a node is running and ready.')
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
    .action(async (node, _flags, own: Command) => finish(await showMember(node, own.optsWithGlobals())))
  withNode(program.command('services'))
    .description('List the nodes that run each internal gRPC service, with their routing weight and load.')
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText('after', examples('flockmq services', 'flockmq services --json'))
    .action(async (flags) => finish(await services(flags)))
}

function addCheck(program: Command, finish: (exitCode: number) => void): void {
  program
    .command('check')
    .description('Verify the data directory of a stopped node, and report damaged records.')
    .argument('<directory>', 'data directory')
    .option('--json', 'print JSON')
    .option(
      '--prepare-downgrade',
      'if there is no damage, remove the unused column families that an older release cannot open',
    )
    .addHelpText('after', examples('flockmq check /var/lib/flockmq', 'flockmq check data --json'))
    .action(async (folder, flags) => finish(await check(folder, flags)))
}

function addPasswd(program: Command, finish: (exitCode: number) => void): void {
  program
    .command('passwd')
    .description('Add, update or delete a user in a users file (plugins.auth: file).')
    .argument('<file>', 'users file; created if it does not exist')
    .argument('<user>', 'login name: NAME or TENANT/NAME')
    .option('--tenant <tenant>', 'tenant of the user; with this option, the user name may contain /')
    .option('--delete', 'delete the user')
    .option('-c, --config <file>', 'configuration file, for plugins.tenantFromUser (also FLOCKMQ_CONFIG)')
    .option(...EXACT)
    .option('--stdin', 'read the password from the first line of standard input')
    .addOption(generateOption('stdin', 'delete'))
    .addHelpText(
      'after',
      examples('flockmq passwd users.yml alice', 'echo "$PASSWORD" | flockmq passwd users.yml acme/alice --stdin'),
    )
    .action(async (file, user, flags) => finish(await passwd({ ...flags, file, user })))
}

function addConfig(program: Command, finish: (exitCode: number) => void): void {
  const config = program
    .command('config')
    .description('Print, check, reload or generate a configuration.')
    .addHelpText('after', examples('flockmq config print', 'flockmq config check -c my.yml'))
  withNode(config.command('print'))
    .description('Print the effective configuration with the source of each value. Secrets are masked.')
    .option('--running', 'print what the running node uses, instead of reading the file; implied by --api')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq config print -c my.yml', 'flockmq config print --running --json'))
    .action(async (flags: ShowFlags & { running?: boolean }) => {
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
  withNode(config.command('apply'))
    .description("Apply the values that all nodes' files have, but that are not in force. This can delete data.")
    .option('--dry-run', 'list the values, and change nothing')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq config apply --dry-run', 'flockmq config apply'))
    .action(async (flags) => finish(await configApply(flags)))
  withConfig(config.command('check'))
    .description('Validate the configuration and the files that it refers to, without starting a node.')
    .option(
      '--no-files',
      'do not check certificates, users, plugins and the data directory, which may be on another machine',
    )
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
    .option('--cluster', 'print the example for a three-node cluster')
    .addHelpText('after', examples('flockmq config example > my.yml', 'flockmq config example --cluster > node.yml'))
    .action((flags) => void process.stdout.write(exampleFile(flags.cluster ? 'cluster' : 'standalone')))
  config.action(() => {
    config.outputHelp({ error: true })
    finish(2)
  })
}

function addVersion(program: Command): void {
  program
    .command('version')
    .description('Print the version.')
    .addHelpText('after', examples('flockmq version'))
    .action(() => void process.stdout.write(`${version()}\n`))
}

function addCompletion(program: Command): void {
  program
    .command('completion')
    .description('Print a shell completion script.')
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
