import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { EXIT } from '../../../command/exit.ts'
import { type WatchFlags, watch } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'

type ServiceInstance = Result<'GET /services'>['services'][string][number]

/** Prints the nodes on which each service runs. */
export async function services(flags: WatchFlags): Promise<number> {
  const query = async () => {
    const { members } = await apiRequest(flags, 'GET /members', { to: 'list the members' })
    const found = await apiRequest(flags, 'GET /services', { to: 'list services' })
    const nameOf = (node: string) => members.find(({ id }) => id === node)?.name ?? node
    return Object.values(found.services)
      .flat()
      .map((instance) => ({ name: nameOf(instance.node), ...instance }))
  }
  await watch(flags, { query, format: formatServices })
  return EXIT.ok
}

export function formatServices(instances: readonly (ServiceInstance & { name: string })[]): string {
  const numericColumns = ['WEIGHT', 'LOAD']
  const rows = instances.map(({ service, name, address, version, draining, weight, load, tags }) => {
    const state = draining ? 'draining' : 'serves'
    const share = [String(weight), `${Math.round(load * 100)} %`]
    return [service, name, state, address, version, ...share, tags.join(', ') || '-']
  })
  const header = ['SERVICE', 'NODE', 'STATE', 'ADDRESS', 'VERSION', ...numericColumns, 'TAGS']
  return formatTable([header, ...rows], new Set(numericColumns))
}
