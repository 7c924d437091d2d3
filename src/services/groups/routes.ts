import { route } from '../../api/define-route.ts'
import { PAYLOAD, withPayload } from '../../api/message-schemas.ts'
import { DEFINITION_PAGE, type DefinitionPage, PAGE, pageOfDefinitions } from '../../api/paging.ts'
import { field, list, object, optional } from '../../api/schema.ts'
import { type GroupAdmin, groupKeyOf } from '../../groups/contract.ts'
import type { GroupKey } from '../../inbox/index.ts'
import type { TenantId } from '../../model/ids.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { parseSequence, sequencePageOf } from '../queues/routes.ts'
import { checkCeilings } from './ceilings.ts'
import type { DeadLetterAdmin } from './dead-letter-admin.ts'
import { CHANGES, DEAD_LETTERS, FILTER, GROUP, GROUPS, NAME } from './schemas.ts'
import type { GroupViews } from './views.ts'

const tag = 'groups'
const SEQUENCE = { sequence: field('string', "The dead letter's `sequence`, from the list of dead letters.") }
const RETRIED = object({
  retried: field('integer', 'The number of messages that are queued again.'),
  warnings: list(
    field('string'),
    'Says that later jobs have overtaken the retried ones, and whether the queue was too full for all.',
  ),
})
const DELETED = object({ deleted: field('integer', 'The number of deleted messages.') })

export interface GroupServices {
  groups: GroupAdmin
  views: GroupViews
  settings: Pick<SettingsSource, 'of'>
  deadLetters: DeadLetterAdmin
}

export function groupRoutes(services: GroupServices) {
  const { groups, views, settings } = services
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
    ...deadLetterRoutes(services),
  ]
}

function deadLetterRoutes({ groups, deadLetters }: GroupServices) {
  const find = async ({ tenant, name }: { tenant: TenantId; name: string }): Promise<GroupKey> =>
    groupKeyOf(await groups.get(tenant, name))
  return [
    route('GET /tenants/{tenant}/declared-groups/{name}/dead-letters', {
      role: 'read',
      tag,
      summary: 'List the messages that have used up their attempts. Payloads require the role `publish`.',
      query: { ...PAGE, payload: PAYLOAD },
      result: DEAD_LETTERS,
      handle: async (request) =>
        deadLetters.list(await find(request.params), sequencePageOf(request.query), withPayload(request)),
    }),
    route('POST /tenants/{tenant}/declared-groups/{name}/dead-letters/retry', {
      role: 'operate',
      tag,
      summary: 'Return all dead letters to the queue, with new attempts.',
      result: RETRIED,
      handle: async ({ params }) => deadLetters.retry(await find(params), null),
    }),
    route('POST /tenants/{tenant}/declared-groups/{name}/dead-letters/{sequence}/retry', {
      role: 'operate',
      tag,
      summary: 'Return one dead letter to the queue, with new attempts.',
      params: SEQUENCE,
      result: RETRIED,
      handle: async ({ params }) => deadLetters.retry(await find(params), parseSequence(params.sequence)),
    }),
    route('POST /tenants/{tenant}/declared-groups/{name}/dead-letters/purge', {
      role: 'operate',
      tag,
      summary: 'Delete all dead letters.',
      result: DELETED,
      handle: async ({ params }) => deadLetters.delete(await find(params), null),
    }),
    route('DELETE /tenants/{tenant}/declared-groups/{name}/dead-letters/{sequence}', {
      role: 'operate',
      tag,
      summary: 'Delete one dead letter.',
      params: SEQUENCE,
      result: DELETED,
      handle: async ({ params }) => deadLetters.delete(await find(params), parseSequence(params.sequence)),
    }),
  ]
}
