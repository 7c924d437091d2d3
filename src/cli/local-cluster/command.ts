/** `flockmq cluster`: runs a cluster on this machine, with the logs of all nodes in one terminal. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join, relative, resolve } from 'node:path'
import { isatty } from 'node:tty'
import type { Command, Finish, FlagsOf } from '../../command/commander.ts'
import { collect, examples, integerBetween } from '../../command/common-options.ts'
import { CommandError, EXIT } from '../../command/exit.ts'
import { loadFlags } from '../../command/load-config.ts'
import { topCommand } from '../../command/top-commands.ts'
import { BASE_PORT_MAX, howToConnect, MQTT_PORT, NODES_MAX, planNodes } from './plan.ts'
import { checkPorts } from './ports.ts'
import { Supervisor } from './supervisor.ts'

type Flags = FlagsOf<typeof addLocalCluster>

const NOTES = `
Counting from 0, node i listens on 1883+i (MQTT), 8083+i (WebSocket), 8091+i (HTTP), 7946+2i (gossip) and 7947+2i (RPC).
On a terminal, or with --keep-going, the other nodes keep running when one exits, and SIGUSR2 starts that node again.
The exit code is 0 after Ctrl-C or SIGTERM, and 1 if a node died or had to be killed. A second Ctrl-C kills the nodes.`

export function addLocalCluster(program: Command, finish: Finish) {
  const command = topCommand(program, 'cluster', 'Cluster', 10)
    .description('Run a cluster on this machine until Ctrl-C, for development.')
    .argument('[nodes]', `number of nodes, 1 to ${NODES_MAX}`, integerBetween(1, NODES_MAX), 3)
    .option(
      '--base-port <port>',
      'MQTT port of the first node; all other ports shift by the same amount',
      integerBetween(1, BASE_PORT_MAX),
      MQTT_PORT,
    )
    .option('--data <directory>', 'directory that keeps the data between runs (default: a temporary directory)')
    .option('--set <key=value>', 'set a configuration key on all nodes; may be repeated', collect)
    .option('--keep-going', 'keep the other nodes running when one exits, even without a terminal')
    .addHelpText('after', NOTES)
    .addHelpText(
      'after',
      examples('flockmq cluster 3', 'flockmq cluster 5 --data data-cluster --base-port 2883 --set log.level=debug'),
    )
  command.action(async (nodes, flags) => finish(await runCluster(nodes, flags)))
  return command
}

async function runCluster(nodes: number, { basePort, data, set = [], keepGoing = false }: Flags): Promise<number> {
  const planIn = (directory: string) => planNodes({ nodes, basePort, data: directory, settings: set })
  // Check the configuration and the ports before starting any node. A mistake is then reported once instead of by each
  // node, and no directory is created.
  const configs = planIn('.').map(({ name, settings }) => ({ name, config: loadFlags({ set: [...settings] }).config }))
  await checkPorts(configs)

  const directory = data === undefined ? temporaryDirectory() : resolve(data)
  const plans = planIn(directory)
  const isInteractive = isatty(0) && isatty(1)
  const supervisor = new Supervisor({ keepGoing, isInteractive, token: configs[0]!.config.api.token })
  try {
    const clean = await supervisor.run(plans, (count, seconds) => [
      `ready: ${count} ${count === 1 ? 'node' : 'nodes'} in ${seconds.toFixed(1)} s, state in ${directory}`,
      ...howToConnect(plans, commandName()),
    ])
    return clean ? EXIT.ok : EXIT.failed
  } finally {
    if (data === undefined) rmSync(directory, { recursive: true, force: true })
  }
}

function temporaryDirectory(): string {
  try {
    return mkdtempSync(join(tmpdir(), 'flockmq-cluster-'))
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    const message = `Cannot create a temporary directory in "${tmpdir()}" (${code}): choose a directory with --data`
    throw new CommandError(EXIT.failed, message, { cause: error })
  }
}

/** Returns how the user can run this program from another terminal in the same directory. */
function commandName(): string {
  const program = process.argv[1]!
  if (basename(program) === 'flockmq') return process.env.npm_command === 'exec' ? 'npx flockmq' : 'flockmq'
  const path = relative('.', program)
  return path.startsWith('..') || path === basename(path) ? program : path
}
