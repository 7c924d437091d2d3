import { type Static, Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import type { ApiRequest } from '../../api/index.ts'
import { optionSchema } from '../../api/option-schemas.ts'
import { NEXT, PAGE, pageOf } from '../../api/paging.ts'
import { COUNT, choice, field, list, object, orNull, record, refine, SILENT, TEXT } from '../../api/schema.ts'
import type { TenantId } from '../../model/ids.ts'
import { COUNTED, type CountedName } from '../../tenant/count-quotas.ts'
import type { TenantStates } from '../../tenant/index.ts'
import { RESOURCES, type Resource, SETTING_GROUPS, SETTING_SOURCES, TENANT_STATES } from '../../tenant/index.ts'
import { type listFullQuotas, STORAGE_QUOTAS } from './full-quotas.ts'
import type { QuotaAdmin, QuotaInfo } from './quota-admin.ts'
import type { SettingsAdmin } from './settings-admin.ts'
import { cursorBefore, type TenantLister } from './tenant-list.ts'

const TENANTS = object({
  tenants: list(
    object({
      tenant: TEXT,
      state: choice(TENANT_STATES),
      connections: COUNT,
      sessions: field('integer', 'Number of persistent sessions, online or offline.'),
      retained: field('integer', 'Number of retained messages.'),
      configured: field('boolean', 'The tenant has its own settings, from a configuration file or the API.'),
    }),
  ),
  next: NEXT,
  silent: SILENT,
})

const SETTING = optionSchema({
  name: TEXT,
  group: choice(Object.keys(SETTING_GROUPS) as (keyof typeof SETTING_GROUPS)[]),
  value: Type.Union([field(['string', 'number', 'boolean']), list(TEXT)], { description: 'The effective value.' }),
  choiceGates: Type.Optional(record(field('string'), { description: 'The feature gates that single choices need.' })),
  gate: Type.Optional(field('string', 'The feature gate that must be open before the setting can be changed.')),
  source: choice(SETTING_SOURCES, { description: 'Where the effective value comes from.' }),
  origin: Type.Optional(field('string', 'The node whose configuration file supplied the value for the whole cluster.')),
})
const LIST = object({
  tenant: orNull('string', 'Tenant name, or null for the defaults of all tenants.'),
  version: field('integer', 'Version of the stored settings, for a conditional update. 0 if none are stored.'),
  settings: list(SETTING),
  warnings: list(
    field('string'),
    'One warning for each setting that has no effect or whose change waits, with the reason.',
  ),
})
const CHANGE = object({
  settings: record(Type.Union([field(['string', 'number', 'boolean', 'null']), list(TEXT)]), {
    minProperties: 1,
    description:
      'Values by setting name. Text such as "yes", "10Mi", "100k" or "1m30s" is accepted, and null unsets a setting.',
  }),
  version: Type.Optional(
    Type.Integer({ minimum: 0, description: 'Apply the change only if the stored settings still have this version.' }),
  ),
})

const QUOTAS = object({
  tenant: field('string'),
  quotas: list(
    object({
      name: choice([...(Object.keys(RESOURCES) as Resource[]), ...COUNTED], {
        type: 'string',
        description: 'Name of the limited resource. The tenant setting that limits it has this name followed by "Max".',
      }),
      kind: choice(['total', 'rate'], {
        type: 'string',
        description: 'Whether the quota limits a total or a rate per second.',
      }),
      used: orNull('number', "The tenant's cluster-wide usage of the resource, or null if currently unknown."),
      limit: orNull('number', "The tenant's limit for the resource, or null if unlimited."),
    }),
  ),
  silent: refine(SILENT, {
    description: 'Nodes that did not respond, and whose usage is therefore not included in the totals.',
  }),
})

/** Routes for the settings of one tenant and for the defaults of all tenants. */
export function settingsRoutes(admin: SettingsAdmin) {
  return [
    route('GET /tenants/{tenant}/settings', {
      role: 'read',
      tag: 'settings',
      summary: "List a tenant's effective settings, each with its source and allowed values.",
      result: LIST,
      handle: ({ params }) => admin.list(params.tenant),
    }),
    route('PUT /tenants/{tenant}/settings', {
      role: 'admin',
      clusterWide: true,
      tag: 'settings',
      summary: "Change some of a tenant's settings atomically, for the whole cluster.",
      body: CHANGE,
      result: LIST,
      handle: (request) => admin.change(request.params.tenant, changeIn(request)),
    }),
    route('DELETE /tenants/{tenant}/settings/{name}', {
      role: 'admin',
      clusterWide: true,
      tag: 'settings',
      summary: "Remove one of a tenant's own settings, so that the default for all tenants applies.",
      result: LIST,
      handle: (request) => admin.change(request.params.tenant, removalIn(request)),
    }),
    route('GET /settings', {
      role: 'read',
      tag: 'settings',
      summary: 'List the default settings for all tenants.',
      result: LIST,
      handle: () => admin.list(null),
    }),
    route('PUT /settings', {
      role: 'admin',
      clusterWide: true,
      tag: 'settings',
      summary: 'Change the given default settings for all tenants atomically, and keep the others.',
      body: CHANGE,
      result: LIST,
      handle: (request) => admin.change(null, changeIn(request)),
    }),
    route('DELETE /settings/{name}', {
      role: 'admin',
      clusterWide: true,
      tag: 'settings',
      summary:
        'Remove one setting from the defaults for all tenants, so that the value from the configuration file, or else the built-in value, applies.',
      result: LIST,
      handle: (request) => admin.change(null, removalIn(request)),
    }),
  ]
}

export type CountInfo = Omit<QuotaInfo, 'name'> & { name: CountedName }

export function quotaRoute(admin: QuotaAdmin, countsOf: (tenant: TenantId) => CountInfo[]) {
  return route('GET /tenants/{tenant}/quotas', {
    role: 'read',
    tag: 'settings',
    summary: "Show a tenant's cluster-wide usage and limit for each quota.",
    result: QUOTAS,
    handle: async ({ params: { tenant } }) => {
      const { quotas, silent } = await admin.list(tenant)
      return { tenant, quotas: [...quotas, ...countsOf(tenant)], silent }
    },
  })
}

export function quotaProblemsRoute(listFull: () => ReturnType<typeof listFullQuotas>) {
  const largestQueue = object({
    name: field('string', 'A client id, or a shared subscription.'),
    bytes: field('integer'),
  })
  return route('GET /quota-problems', {
    role: 'read',
    tag: 'settings',
    summary: 'List the tenants that use 90 % or more of a quota on stored messages.',
    result: object({
      quotas: list(
        object({
          tenant: field('string'),
          name: choice(STORAGE_QUOTAS, { type: 'string' }),
          used: field('integer'),
          limit: field('integer'),
          largestQueue: Type.Union([largestQueue, Type.Null()], {
            description: "The tenant's largest queue. Null unless the quota is persistentSessionBytes.",
          }),
        }),
      ),
      more: field('boolean', 'true if further quotas are full.'),
      silent: SILENT,
    }),
    handle: listFull,
  })
}

function changeIn({ body, caller }: ApiRequest<unknown, unknown, Static<typeof CHANGE>>) {
  return { settings: body.settings, version: body.version ?? null, by: caller.name }
}

function removalIn(request: ApiRequest<{ name: string }>) {
  return { settings: { [request.params.name]: null }, version: null, by: request.caller.name }
}

export function tenantsRoute(tenants: TenantLister, states: TenantStates) {
  return route('GET /tenants', {
    role: 'read',
    tag: 'sessions',
    summary:
      'List the tenants that have clients, persistent sessions, retained messages or their own settings, or are not active.',
    query: { ...PAGE, prefix: field('string', 'Only tenants whose name starts with this prefix.') },
    result: TENANTS,
    async handle({ query: { prefix = '', ...query } }) {
      const { after, limit } = pageOf(query)
      const from = after < prefix ? cursorBefore(prefix) : after
      const page = await tenants.list({ after: from, limit }, states.inactiveAfter(from, limit + 1))
      return {
        ...page,
        tenants: page.tenants
          .filter(({ tenant }) => tenant.startsWith(prefix))
          .map((each) => ({ ...each, state: states.of(each.tenant) })),
        next: page.next?.startsWith(prefix) ? page.next : null,
      }
    },
  })
}
