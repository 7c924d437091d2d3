import type { Result } from '../../../api-client/client.ts'
import { formatInteger } from '../../../base/options/option-value.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { watch } from '../../../command/output.ts'
import { formatBytes, formatLine, formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { markStray } from '../../../domain/stray-characters.ts'
import { SETTINGS } from '../../../tenant/index.ts'

type QuotaList = Result<'GET /tenants/{tenant}/quotas'>
export type QuotaProblems = Result<'GET /quota-problems'>
type QuotaInfo = QuotaList['quotas'][number]

/** Adds the `quotas` command. */
export function addQuotas(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'quotas', 'Tenants and users', 30))
    .description("Show a tenant's cluster-wide usage and quotas.")
    .argument('<tenant>')
    .option('--all', 'include resources that are unused and unlimited')
    .option('--json', 'print JSON')
    .option('--watch', 'refresh every second until Ctrl-C')
    .addHelpText(
      'after',
      examples('flockmq quotas acme', 'flockmq quotas acme --watch', 'flockmq settings set acme connectionsMax=500'),
    )
  command.action(async (tenant, flags) => finish(await quotas(tenant, flags)))
  return command
}

async function quotas(tenant: string, flags: FlagsOf<typeof addQuotas>): Promise<number> {
  const query = async () => {
    const list = await apiRequest(flags, 'GET /tenants/{tenant}/quotas', { to: 'show quotas', params: { tenant } })
    if (flags.all) return list
    return { ...list, quotas: list.quotas.filter(({ used, limit }) => used !== 0 || limit !== null) }
  }
  await watch(flags, { query, format: formatQuotas })
  return EXIT.ok
}

export function formatQuotas({ quotas: shown, silent }: QuotaList): string {
  const rows = shown.map((quota) => {
    const { name, used, limit } = quota
    const part = limit === null ? '' : limit === 0 || used === null ? '-' : `${Math.round((used / limit) * 100)} %`
    return [
      name,
      used === null ? 'unknown' : formatValue(quota, used),
      limit === null ? 'none' : formatValue(quota, limit),
      part,
    ]
  })
  const missing = silent.map(({ node, error }) => `Usage on ${node} is not included: ${error}\n`)
  return formatTable([['QUOTA', 'USED', 'LIMIT', ''], ...rows]) + missing.join('')
}

/** Returns one line for each full quota, which starts with `prefix`. */
export function formatQuotaProblems({ quotas: full, more }: QuotaProblems, prefix: string): string {
  const lines = full.map(({ tenant, name, used, limit, largestQueue: queue }) => {
    const format = name === 'retainTopics' ? String : formatBytes
    const cause =
      queue === null ? '' : `; its largest queue is ${markStray(queue.name)}, with ${formatBytes(queue.bytes)}`
    return `tenant ${tenant} uses ${format(used)} of its ${name}Max of ${format(limit)}${cause}`
  })
  if (more) lines.push('further tenants are at a quota')
  return lines.map((line) => prefix + formatLine(line)).join('')
}

function formatValue({ name }: QuotaInfo, value: number): string {
  return formatInteger(SETTINGS[`${name}Max`], value)
}
