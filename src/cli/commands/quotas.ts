import type { Command } from 'commander'
import type { QuotaInfo, QuotaList } from '../../admin/tenants/quota-admin.ts'
import { formatInteger } from '../../base/option-value.ts'
import { SETTINGS } from '../../tenant/index.ts'
import { askNode } from '../api-client.ts'
import { examples, withNode } from '../common-options.ts'
import { EXIT } from '../exit.ts'
import { type WatchFlags, watch } from '../output.ts'
import { formatTable } from '../table.ts'
import { tenantPath } from '../tenant-option.ts'

/** The command about what a tenant uses. */
export function addQuotas(program: Command, finish: (exitCode: number) => void): void {
  withNode(program.command('quotas'))
    .description('Show what a tenant uses in the whole cluster, and how much it may.')
    .argument('<tenant>')
    .option('--all', 'also what it neither uses nor has a limit of')
    .option('--json', 'print JSON')
    .option('--watch', 'look again every second until Ctrl-C')
    .addHelpText(
      'after',
      examples('flockmq quotas acme', 'flockmq quotas acme --watch', 'flockmq settings set acme connectionsMax=500'),
    )
    .action(async (tenant, flags) => finish(await quotas(tenant, flags)))
}

async function quotas(tenant: string, flags: WatchFlags & { all?: boolean }): Promise<number> {
  const look = async () => {
    const list = await askNode<QuotaList>(flags, { to: 'show quotas', path: `${tenantPath(tenant)}/quotas` })
    if (flags.all) return list
    return { ...list, quotas: list.quotas.filter(({ used, limit }) => used !== 0 || limit !== null) }
  }
  await watch(flags, { look, format: formatQuotas })
  return EXIT.ok
}

export function formatQuotas({ quotas: shown, silent }: QuotaList): string {
  const rows = shown.map((quota) => {
    const { name, used, limit } = quota
    const part = limit === null ? '' : limit === 0 || used === null ? '-' : `${Math.round((used / limit) * 100)} %`
    return [
      name,
      used === null ? 'not known' : inWords(quota, used),
      limit === null ? 'none' : inWords(quota, limit),
      part,
    ]
  })
  const missing = silent.map(({ node, error }) => `Without ${node}: ${error}\n`)
  return formatTable([['QUOTA', 'USED', 'LIMIT', ''], ...rows]) + missing.join('')
}

function inWords({ name }: QuotaInfo, value: number): string {
  return formatInteger(SETTINGS[`${name}Max`], value)
}
