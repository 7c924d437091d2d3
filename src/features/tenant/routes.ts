import type { Static } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import type { ApiRequest } from '../../api/index.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { field } from '../../api/schema.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { CountedName } from '../../tenant/count-quotas.ts'
import type { TenantStates } from '../../tenant/index.ts'
import type { listFullQuotas } from './full-quotas.ts'
import type { QuotaAdmin, QuotaInfo } from './quota-admin.ts'
import { CHANGE, FULL_QUOTAS, LIST, QUOTAS, TENANTS } from './schemas.ts'
import type { SettingsAdmin } from './settings-admin.ts'
import { cursorBefore, type TenantLister } from './tenant-list.ts'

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
  return route('GET /quota-problems', {
    role: 'read',
    tag: 'settings',
    summary: 'List the tenants that use 90 % or more of a quota on stored messages.',
    result: FULL_QUOTAS,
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
