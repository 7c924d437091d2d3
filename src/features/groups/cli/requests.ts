import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { TenantFlags } from '../../../command/common-options.ts'

export type Group = Result<'GET /tenants/{tenant}/declared-groups/{name}'>
export type GroupList = Pick<Result<'GET /declared-groups'>, 'groups'>

export const HELP = { tenant: 'tenant of the group', name: 'group name: the NAME in $share/NAME/FILTER' }

export function fetchGroup(name: string, flags: TenantFlags): Promise<Group> {
  const params = { tenant: flags.tenant, name }
  return apiRequest(flags, 'GET /tenants/{tenant}/declared-groups/{name}', { to: 'show a group', params })
}
