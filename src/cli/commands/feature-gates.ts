import type { Command } from 'commander'
import type { GateList } from '../../admin/ranges/feature-gates.ts'
import { askNode } from '../api-client.ts'
import { examples, withNode } from '../common-options.ts'
import { type ShowFlags, show } from '../output.ts'
import { formatTable } from '../table.ts'

/** The commands around an upgrade. */
export function addGates(program: Command, finish: (exitCode: number) => void): void {
  const command = withNode(program.command('gates'))
    .description('List the features of the nodes, and which of them the cluster relies on; hold new ones back.')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq gates', 'flockmq gates hold', 'flockmq gates release'))
    .action(async (flags) => finish(await list(flags)))
  withNode(command.command('hold'))
    .description('Before an upgrade: rely on no new feature, so that all nodes may go back to the older version.')
    .addHelpText('after', examples('flockmq gates hold'))
    .action(async (_flags, own: Command) => finish(await hold(true, own.optsWithGlobals())))
  withNode(command.command('release'))
    .description('After an upgrade: rely on what all nodes can do. From then on older versions are refused.')
    .addHelpText('after', examples('flockmq gates release'))
    .action(async (_flags, own: Command) => finish(await hold(false, own.optsWithGlobals())))
}

async function list(flags: ShowFlags): Promise<number> {
  return show(flags, await askNode<GateList>(flags, { to: 'list the gates', path: '/gates' }), formatGates)
}

async function hold(held: boolean, flags: ShowFlags): Promise<number> {
  const to = held ? 'hold the gates' : 'release the gates'
  const answer = await askNode<{ held: boolean }>(flags, { to, method: held ? 'PUT' : 'DELETE', path: '/gates/hold' })
  return show(flags, answer, sentence)
}

function formatGates(found: GateList): string {
  const rows = found.gates.map(({ feature, open, lacking }) => [
    feature,
    open ? 'open' : 'shut',
    lacking.join(', ') || '-',
  ])
  return `${formatTable([['FEATURE', 'GATE', 'NODES WITHOUT IT'], ...rows])}\n${sentence(found)}`
}

function sentence({ held }: { held: boolean }): string {
  return held
    ? 'Gates are held: none opens until `flockmq gates release`.\n'
    : 'A gate opens, for ever, as soon as all nodes have its feature.\n'
}
