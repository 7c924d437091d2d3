import { route } from '../../api/define-route.ts'
import { DEFINITION_PAGE, type DefinitionPage, pageOfDefinitions } from '../../api/paging.ts'
import { field, object, optional } from '../../api/schema.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type GroupAdmin, groupKeyOf } from '../../groups/contract.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { type DeadLetterAdmin, groupSource } from '../dead-letters/admin.ts'
import { deadLetterRoutes } from '../dead-letters/routes.ts'
import { checkCeilings } from './ceilings.ts'
import { CHANGES, FILTER, GROUP, GROUPS, NAME } from './schemas.ts'
import type { GroupViews } from './views.ts'

const tag = 'groups'

export interface GroupDependencies {
  groups: GroupAdmin
  views: GroupViews
  settings: Pick<SettingsSource, 'of'>
  deadLetters: DeadLetterAdmin
}

export function groupRoutes({ groups, views, settings, deadLetters }: GroupDependencies) {
  const listPage = async (tenant: TenantId | null, page: DefinitionPage, checkpoint: () => Promise<void>) => {
    const { entries, next } = pageOfDefinitions(page, (countMax, after) => groups.list(tenant, countMax, after))
    return { ...(await views.list(entries, checkpoint)), next }
  }
  return [
    route('GET /declared-groups', {
      role: 'read',
      tag,
      summary: 'List the declared groups of all tenants, with their queues.',
      query: DEFINITION_PAGE,
      result: GROUPS,
      handle: ({ query, checkpoint }) => listPage(null, query, checkpoint),
    }),
    route('GET /tenants/{tenant}/declared-groups', {
      role: 'read',
      tag,
      summary: "List a tenant's declared groups, with their queues.",
      query: DEFINITION_PAGE,
      result: GROUPS,
      handle: ({ params, query, checkpoint }) => listPage(params.tenant, query, checkpoint),
    }),
    route('POST /tenants/{tenant}/declared-groups', {
      role: 'admin',
      tag,
      summary: 'Declare a group. It collects messages until it is deleted, and keeps an existing backlog.',
      body: object({ name: NAME, filter: FILTER, ...CHANGES }),
      result: GROUP,
      handle: async ({ params, caller, body: { name, ...input } }) => {
        if (caller.tenant !== null) checkCeilings(input, null, settings.of(params.tenant))
        return views.show(await groups.create(params.tenant, name, input))
      },
    }),
    route('GET /tenants/{tenant}/declared-groups/{name}', {
      role: 'read',
      tag,
      summary: 'Show a declared group, with its queue and members.',
      result: GROUP,
      handle: async ({ params }) => views.show(await groups.get(params.tenant, params.name)),
    }),
    route('PUT /tenants/{tenant}/declared-groups/{name}', {
      role: 'admin',
      tag,
      summary: "Change a declared group's settings. Omitted fields keep their values.",
      body: object({ ...optional({ filter: FILTER }), ...CHANGES }),
      result: GROUP,
      handle: async ({ params: { tenant, name }, caller, body }) => {
        if (caller.tenant !== null) checkCeilings(body, await groups.get(tenant, name), settings.of(tenant))
        return views.show(await groups.update(tenant, name, body))
      },
    }),
    route('DELETE /tenants/{tenant}/declared-groups/{name}', {
      role: 'admin',
      tag,
      summary: 'Delete a declared group, with its messages and dead letters.',
      result: object({ deleted: field('boolean') }),
      handle: async ({ params }) => {
        const { tenant, name } = await groups.get(params.tenant, params.name)
        return { deleted: await groups.delete(tenant, name) }
      },
    }),
    ...deadLetterRoutes('/tenants/{tenant}/declared-groups/{name}/dead-letters', {
      tag,
      what: 'the messages that have used up their attempts',
      admin: deadLetters,
      find: async ({ tenant, name }) => groupSource(groupKeyOf(await groups.get(tenant, name))),
    }),
  ]
}
