import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'

type GateList = Result<'GET /gates'>

/** Adds the commands that show and control feature gates during an upgrade. */
export function addGates(program: Command, finish: Finish): void {
  const command = withNode(topCommand(program, 'gates', 'Cluster', 90))
    .description('List the feature gates, which enable a new feature once all nodes support it, or hold them closed.')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq gates', 'flockmq gates hold', 'flockmq gates release'))
    .action(async (flags) => finish(await list(flags)))
  withNode(command.command('hold'))
    .description('Keep new features disabled (hold the feature gates), so that an upgrade can be rolled back.')
    .addHelpText('after', examples('flockmq gates hold'))
    .action(async (flags) => finish(await hold(true, flags)))
  withNode(command.command('release'))
    .description('Enable the new features that all nodes support. Older versions can no longer join afterwards.')
    .addHelpText('after', examples('flockmq gates release'))
    .action(async (flags) => finish(await hold(false, flags)))
}

async function list(flags: ShowFlags): Promise<number> {
  return show(flags, await apiRequest(flags, 'GET /gates', { to: 'list the gates' }), formatGates)
}

async function hold(held: boolean, flags: ShowFlags): Promise<number> {
  const to = held ? 'hold the gates' : 'release the gates'
  const response = await apiRequest(flags, held ? 'PUT /gates/hold' : 'DELETE /gates/hold', { to })
  return show(flags, response, formatHold)
}

function formatGates(found: GateList): string {
  const rows = found.gates.map(({ feature, open, opening, lacking }) => [
    feature,
    open ? 'open' : opening ? 'opening' : 'shut',
    lacking.join(', ') || '-',
  ])
  return `${formatTable([['FEATURE', 'GATE', 'NODES WITHOUT IT'], ...rows])}\n${formatHold(found)}`
}

function formatHold({ held }: { held: boolean }): string {
  return held
    ? 'Gates are held: no gate opens until `flockmq gates release`.\n'
    : 'A gate opens permanently as soon as all nodes support its feature.\n'
}
