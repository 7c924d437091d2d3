import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { EXIT } from '../../../command/exit.ts'
import { type WatchFlags, watch } from '../../../command/output.ts'
import { formatBytes, formatTable } from '../../../command/table.ts'

type StoreList = Result<'GET /stores'>
type StoreInfo = StoreList['stores'][number]

const NUMERIC_COLUMNS = ['FREE', 'SIZE', 'REPLICAS', 'LEADS']

/** Prints the size, free space and replica counts of each node's store. */
export async function stores(flags: WatchFlags): Promise<number> {
  const query = () => apiRequest(flags, 'GET /stores', { to: 'list the stores' })
  await watch(flags, { query, format: formatStores })
  return EXIT.ok
}

export function formatStores({ stores: found }: StoreList): string {
  const rows = found.map((store) => {
    const { node, zone, freeBytes, sizeBytes, replicas, leaders } = store
    const free = freeBytes === null ? '-' : formatBytes(freeBytes)
    return [node, zone ?? '-', stateOf(store), free, formatBytes(sizeBytes), String(replicas), String(leaders)]
  })
  return formatTable([['NODE', 'ZONE', 'STATE', ...NUMERIC_COLUMNS], ...rows], new Set(NUMERIC_COLUMNS))
}

function stateOf({ alive, stopped, full, draining, decommissioning }: StoreInfo): string {
  const states = [
    ...(alive ? [] : [stopped ? 'stopped' : 'dead']),
    ...(full ? ['full'] : []),
    ...(draining ? ['draining'] : []),
    ...(decommissioning ? ['decommissioning'] : []),
  ]
  return states.length === 0 ? 'ok' : states.join(', ')
}
