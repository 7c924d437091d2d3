import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { EXIT } from '../../../cli/exit.ts'
import { type WatchFlags, watch } from '../../../cli/output.ts'
import { formatLine, formatTable } from '../../../cli/table.ts'
import { formatUnreachableNodes } from '../../clients/cli/tables.ts'

type TenantList = Result<'GET /tenants'>

/** Prints the tenants that have connections, stored data or custom settings. */
export async function tenants(flags: WatchFlags & { after?: string; limit: number }): Promise<number> {
  const { after = '', limit } = flags
  await watch(flags, {
    query: () => apiRequest(flags, 'GET /tenants', { to: 'list tenants', query: { after, limit } }),
    format: formatTenants,
  })
  return EXIT.ok
}

export function formatTenants({ tenants: found, next, silent }: TenantList): string {
  // An older node reports no state.
  const rows = found.map(({ tenant, connections, sessions, retained, configured, state = 'active' }) => {
    return [tenant, ...[connections, sessions, retained].map(String), configured ? 'own' : '-', state]
  })
  const counts = ['CONNECTIONS', 'STORED SESSIONS', 'RETAINED']
  const table = formatTable([['TENANT', ...counts, 'SETTINGS', 'STATE'], ...rows], new Set(counts))
  const more = next === null ? '' : formatLine(`More tenants exist: use --after ${next} or raise --limit`)
  return `${rows.length === 0 ? 'There are no tenants.\n' : table}${more}${formatUnreachableNodes(silent)}`
}
