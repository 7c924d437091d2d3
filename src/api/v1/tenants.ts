import type { QuotaDesk } from '../../admin/tenants/quota-admin.ts'
import type { SettingsDesk } from '../../admin/tenants/settings-admin.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { ApiRequest, ApiRoute, Schema } from '../index.ts'

const OWN = '/tenants/:tenant/settings'
/** Of no tenant: callers of one never reach what holds for all. */
const COMMON = '/settings'

const LIST: Schema = {
  type: 'object',
  properties: {
    tenant: { type: ['string', 'null'], description: 'null: what holds for all tenants' },
    version: { type: 'integer', description: 'of what is set here, for "version" of a change; 0 = nothing is' },
    settings: { type: 'array', items: { type: 'object' } },
    warnings: {
      type: 'array',
      items: { type: 'string' },
      description: 'settings that have no effect, with the reason',
    },
  },
}
const CHANGE: Schema = {
  type: 'object',
  required: ['settings'],
  additionalProperties: false,
  properties: {
    settings: {
      type: 'object',
      minProperties: 1,
      description: 'values by name, also as text such as "yes", "10Mi", "100k" or "1m30s"; null takes one back',
      additionalProperties: { type: ['string', 'number', 'boolean', 'null'] },
    },
    version: { type: 'integer', minimum: 0, description: 'change nothing unless this is still the version' },
  },
}

const QUOTAS: Schema = {
  type: 'object',
  properties: {
    tenant: { type: 'string' },
    quotas: {
      type: 'array',
      items: {
        type: 'object',
        properties: {
          name: { type: 'string', description: 'its limit is the setting of that name with "Max"' },
          kind: { type: 'string', enum: ['total', 'rate'], description: 'so much at a time, or a second' },
          used: { type: ['number', 'null'], description: 'null: not to be known now' },
          limit: { type: ['number', 'null'], description: 'null: none' },
        },
      },
    },
    silent: { type: 'array', items: { type: 'object' }, description: 'nodes whose part is missing' },
  },
}

/** Tenants' settings over HTTP: of one tenant, and of all. */
export function settingsRoutes(desk: SettingsDesk): ApiRoute[] {
  const read = { method: 'GET', role: 'read', tag: 'settings', result: LIST } as const
  // Settings are what the broker's owner lets a tenant have: nobody widens its own.
  const remove = { method: 'DELETE', role: 'admin', overTenant: true, tag: 'settings', result: LIST } as const
  const change = { ...remove, method: 'PUT', body: CHANGE } as const
  return [
    {
      ...{ ...read, path: OWN, summary: 'Lists the settings of a tenant, each with who says it and what is allowed.' },
      answer: ({ params }) => desk.list(tenantIn(params)),
    },
    {
      ...{ ...change, path: OWN, summary: 'Sets some of them in the whole cluster: all or none.' },
      answer: (request) => desk.change(tenantIn(request.params), changeIn(request)),
    },
    {
      ...{ ...remove, path: `${OWN}/:name`, summary: 'Takes one back to what it would be without.' },
      answer: (request) => desk.change(tenantIn(request.params), removalIn(request)),
    },
    {
      ...{ ...read, path: COMMON, summary: 'Lists the settings of all tenants that have none of their own.' },
      answer: () => desk.list(null),
    },
    {
      ...{ ...change, path: COMMON, summary: 'Sets some of them for all tenants: all or none.' },
      answer: (request) => desk.change(null, changeIn(request)),
    },
    {
      ...{ ...remove, path: `${COMMON}/:name`, summary: 'Takes one back for all tenants.' },
      answer: (request) => desk.change(null, removalIn(request)),
    },
  ]
}

export function quotaRoute(desk: QuotaDesk): ApiRoute {
  return {
    ...{ method: 'GET', path: '/tenants/:tenant/quotas', role: 'read', tag: 'settings', result: QUOTAS },
    summary: 'Tells what a tenant uses in the whole cluster, and how much it may.',
    answer: ({ params }) => desk.list(tenantIn(params)),
  }
}

function tenantIn({ tenant }: ApiRequest['params']): TenantId {
  return tenant as TenantId
}

function changeIn(request: ApiRequest) {
  const { settings, version = null } = (request.body ?? {}) as { settings?: unknown; version?: unknown }
  if (typeof settings !== 'object' || settings === null || Object.keys(settings).length === 0) {
    const example = '{"settings":{"maximumQos":1}}'
    throw new BrokerError('INVALID_ARGUMENT', `The body must be JSON with "settings" by name, such as ${example}`)
  }
  if (version !== null && !Number.isSafeInteger(version)) {
    throw new BrokerError('INVALID_ARGUMENT', '"version" must be an integer, as the list of settings shows it')
  }
  return { settings: settings as Record<string, unknown>, version: version as number | null, by: request.caller.name }
}

function removalIn(request: ApiRequest) {
  return { settings: { [request.params.name!]: null }, version: null, by: request.caller.name }
}
