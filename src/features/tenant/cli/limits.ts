import type { Result } from '../../../api-client/client.ts'
import { formatInteger } from '../../../base/options/option-value.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { CLUSTER_LIMITS } from '../../../kv/catalog/cluster-limits.ts'

type Change = [name: string, value: string | null]

/** Adds the `limits` command. */
export function addLimits(program: Command, finish: Finish): void {
  const command = withNode(topCommand(program, 'limits', 'Tenants and users', 50))
    .description('Show or change how many streams, groups, connectors and message rules all tenants may have together.')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq limits', 'flockmq limits set streamsMax=20000'))
    .action(async (flags) => finish(await list(flags)))
  withNode(command.command('set'))
    .description('Change limits of the cluster.')
    .argument('<name=value...>')
    .addHelpText('after', examples('flockmq limits set streamsMax=20000 ruleBytesMax=12Mi'))
    .action(async (words, flags) => finish(await change(words.map(parseChange), flags)))
  withNode(command.command('unset'))
    .description('Reset limits of the cluster to their defaults.')
    .argument('<name...>')
    .addHelpText('after', examples('flockmq limits unset streamsMax'))
    .action(async (names, flags) => {
      const changes = names.map((name): Change => [name, null])
      finish(await change(changes, flags))
    })
}

function parseChange(word: string): Change {
  const cut = word.indexOf('=')
  if (cut < 1) throw new CommandError(EXIT.usage, `Expected NAME=VALUE, such as streamsMax=20000, not "${word}"`)
  return [word.slice(0, cut), word.slice(cut + 1)]
}

async function list(flags: ShowFlags): Promise<number> {
  return show(flags, await apiRequest(flags, 'GET /limits', { to: 'list the limits' }), formatLimits)
}

async function change(changes: Change[], flags: ShowFlags): Promise<number> {
  const body = { limits: Object.fromEntries(changes) }
  return show(flags, await apiRequest(flags, 'PUT /limits', { to: 'change the limits', body }), formatLimits)
}

function formatLimits({ limits }: Result<'GET /limits'>): string {
  const rows = limits.map(({ name, used, limit, max }) => [
    name,
    ...[used, limit, max].map((value) =>
      name in CLUSTER_LIMITS ? formatInteger(CLUSTER_LIMITS[name], value) : String(value),
    ),
  ])
  return formatTable([['NAME', 'USED', 'LIMIT', 'AT MOST'], ...rows])
}
