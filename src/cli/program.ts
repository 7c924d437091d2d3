import { Argument, Command, type Finish } from '../command/commander.ts'
import { examples } from '../command/common-options.ts'
import { sortTopCommands, topCommand } from '../command/top-commands.ts'
import { checkTypedNames } from '../command/typed-names.ts'
import { addAudit } from '../features/audit/cli/command.ts'
import { addBackup } from '../features/backup/cli/command.ts'
import { addBans } from '../features/bans/cli/command.ts'
import { addCerts } from '../features/certificates/cli/command.ts'
import { addClients } from '../features/clients/cli/command.ts'
import { addCluster } from '../features/cluster/cli/command.ts'
import { addConfig } from '../features/config/cli/command.ts'
import { addConnectors } from '../features/connectors/cli/command.ts'
import { addDelayed } from '../features/delayed/cli/command.ts'
import { addDiagnostics } from '../features/diagnostics/cli/command.ts'
import { addDoctor } from '../features/doctor/cli/command.ts'
import { addEvents } from '../features/events/cli/command.ts'
import { addGroups } from '../features/groups/cli/command.ts'
import { addImport } from '../features/import/cli/command.ts'
import { addMaintenance } from '../features/maintenance/cli/command.ts'
import { addMessages } from '../features/messages/cli/command.ts'
import { addPresence } from '../features/presence/cli/command.ts'
import { addQueues } from '../features/queues/cli/command.ts'
import { addRanges } from '../features/ranges/cli/command.ts'
import { addRetained } from '../features/retain/cli/command.ts'
import { addRules } from '../features/rules/cli/command.ts'
import { addStreams } from '../features/stream/cli/command.ts'
import { addTenants } from '../features/tenant/cli/command.ts'
import { addTraffic } from '../features/traffic/cli/command.ts'
import { addUsage } from '../features/usage/cli/command.ts'
import { addUsers } from '../features/users/cli/command.ts'
import { version } from '../process/version.ts'
import { completionScript, SHELLS } from './completion.ts'
import { normalizeFlagValues } from './flag-values.ts'
import { inheritFlags } from './inherited-flags.ts'
import { addNodeCommands } from './node-commands.ts'

/** One row for each feature. Each function adds the commands of its folder. */
const FEATURES = [
  addAudit,
  addBackup,
  addBans,
  addCerts,
  addClients,
  addCluster,
  addConfig,
  addConnectors,
  addDelayed,
  addDiagnostics,
  addDoctor,
  addEvents,
  addGroups,
  addImport,
  addMaintenance,
  addMessages,
  addPresence,
  addQueues,
  addRanges,
  addRetained,
  addRules,
  addStreams,
  addTenants,
  addTraffic,
  addUsage,
  addUsers,
]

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

/** Defines the command line. `finish` receives the exit code of the command that ran. */
export function createProgram(finish: Finish): Command {
  const program = new Command('flockmq')
    .description('A clustered, multi-tenant MQTT broker (3.1, 3.1.1, 5.0).')
    .version(version(), '-V, --version', 'print the version')
    .helpOption('-h, --help', 'print help')
    .commandsGroup('Configuration and help:')
    .helpCommand('help [command]', 'print help for a command')
    .showHelpAfterError('(run flockmq --help for usage)')
    .configureOutput({ outputError: (text, write) => write(withoutExcessArguments(text)) })
    .exitOverride()
    .addHelpText('after', `${EXIT_CODES}\n${examples('flockmq start', 'flockmq start --help')}`)
  addNodeCommands(program, finish)
  for (const addFeature of FEATURES) addFeature(program, finish)
  addCompletion(program)
  addVersion(program)
  normalizeFlagValues(program)
  inheritFlags(program)
  checkTypedNames(program)
  sortTopCommands(program)
  return program
}

/** Commander lists all arguments if there are too many. One may be a password, as in `users add alice PASSWORD`. */
function withoutExcessArguments(error: string): string {
  return error.replace(/^(error: too many arguments.*? but got \d+): .*/s, '$1.\n')
}

function addVersion(program: Command): void {
  topCommand(program, 'version', 'Configuration and help', 50)
    .description('Print the version.')
    .addHelpText('after', examples('flockmq version'))
    .action(() => void process.stdout.write(`${version()}\n`))
}

function addCompletion(program: Command): void {
  topCommand(program, 'completion', 'Configuration and help', 40)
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
