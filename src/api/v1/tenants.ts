import type { QuotaAdmin } from '../../admin/tenants/quota-admin.ts'
import type { SettingsAdmin } from '../../admin/tenants/settings-admin.ts'
import { BrokerError } from '../../base/errors.ts'
import { SETTING_GROUPS, SETTING_SOURCES } from '../../tenant/index.ts'
import type { ApiRequest, ApiRoute, Schema } from '../index.ts'
import { optionSchema } from './option-schemas.ts'
import { list, SILENT, TEXT } from './session-schemas.ts'
import { tenantOf } from './sessions.ts'

const OWN = '/tenants/:tenant/settings'
/**
 * The API path of the default settings for all tenants. It is outside `/tenants`, so that a token restricted to one
 * tenant cannot access it.
 */
const COMMON = '/settings'

const SETTING = optionSchema({
  name: TEXT,
  group: { enum: Object.keys(SETTING_GROUPS) },
  value: { type: ['string', 'number', 'boolean'], description: 'The effective value.' },
  source: { enum: SETTING_SOURCES, description: 'Where the effective value comes from.' },
})
const LIST: Schema = {
  type: 'object',
  required: ['tenant', 'version', 'settings', 'warnings'],
  properties: {
    tenant: { type: ['string', 'null'], description: 'Tenant name, or null for the defaults of all tenants.' },
    version: {
      type: 'integer',
      description: 'Version of the stored settings, for a conditional update. 0 if none are stored.',
    },
    settings: list(SETTING),
    warnings: {
      type: 'array',
      items: { type: 'string' },
      description: 'One warning for each setting that has no effect, with the reason.',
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
      description:
        'Values by setting name. Text such as "yes", "10Mi", "100k" or "1m30s" is accepted, and null unsets a setting.',
      additionalProperties: { type: ['string', 'number', 'boolean', 'null'] },
    },
    version: {
      type: 'integer',
      minimum: 0,
      description: 'Apply the change only if the stored settings still have this version.',
    },
  },
}

const QUOTAS: Schema = {
  type: 'object',
  required: ['tenant', 'quotas', 'silent'],
  properties: {
    tenant: { type: 'string' },
    quotas: {
      type: 'array',
      items: {
        type: 'object',
        required: ['name', 'kind', 'used', 'limit'],
        properties: {
          name: {
            type: 'string',
            description:
              'Name of the limited resource. The tenant setting that limits it has this name followed by "Max".',
          },
          kind: {
            type: 'string',
            enum: ['total', 'rate'],
            description: 'Whether the quota limits a total or a rate per second.',
          },
          used: {
            type: ['number', 'null'],
            description: "The tenant's cluster-wide usage of the resource, or null if currently unknown.",
          },
          limit: {
            type: ['number', 'null'],
            description: "The tenant's limit for the resource, or null if unlimited.",
          },
        },
      },
    },
    silent: {
      ...SILENT,
      description: 'Nodes that did not respond, and whose usage is therefore not included in the totals.',
    },
  },
}

/** Routes for the settings of one tenant and for the defaults of all tenants. */
export function settingsRoutes(admin: SettingsAdmin): ApiRoute[] {
  const read = { method: 'GET', role: 'read', tag: 'settings', result: LIST } as const
  // Settings are the limits that the operator grants a tenant, so a tenant's own token must not change them.
  const remove = { method: 'DELETE', role: 'admin', overTenant: true, tag: 'settings', result: LIST } as const
  const change = { ...remove, method: 'PUT', body: CHANGE } as const
  return [
    {
      ...read,
      path: OWN,
      summary: "List a tenant's effective settings, each with its source and allowed values.",
      handle: ({ params }) => admin.list(tenantOf(params)),
    },
    {
      ...change,
      path: OWN,
      summary: "Change some of a tenant's settings atomically, for the whole cluster.",
      handle: (request) => admin.change(tenantOf(request.params), changeIn(request)),
    },
    {
      ...remove,
      path: `${OWN}/:name`,
      summary: "Remove one of a tenant's own settings, so that the default for all tenants applies.",
      handle: (request) => admin.change(tenantOf(request.params), removalIn(request)),
    },
    {
      ...read,
      path: COMMON,
      summary: 'List the default settings for all tenants.',
      handle: () => admin.list(null),
    },
    {
      ...change,
      path: COMMON,
      summary: 'Change the given default settings for all tenants atomically, and keep the others.',
      handle: (request) => admin.change(null, changeIn(request)),
    },
    {
      ...remove,
      path: `${COMMON}/:name`,
      summary:
        'Remove one setting from the defaults for all tenants, so that the value from the configuration file, or else the built-in value, applies.',
      handle: (request) => admin.change(null, removalIn(request)),
    },
  ]
}

export function quotaRoute(admin: QuotaAdmin): ApiRoute {
  return {
    method: 'GET',
    path: '/tenants/:tenant/quotas',
    role: 'read',
    tag: 'settings',
    result: QUOTAS,
    summary: "Show a tenant's cluster-wide usage and limit for each quota.",
    handle: ({ params }) => admin.list(tenantOf(params)),
  }
}

function changeIn(request: ApiRequest) {
  const { settings, version = null } = (request.body ?? {}) as { settings?: unknown; version?: unknown }
  if (typeof settings !== 'object' || settings === null || Object.keys(settings).length === 0) {
    const example = '{"settings":{"maximumQos":1}}'
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `The body must be JSON whose field "settings" maps names to values, such as ${example}`,
    )
  }
  if (version !== null && !Number.isSafeInteger(version)) {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      '"version" must be an integer, the version that GET on the settings returned',
    )
  }
  return { settings: settings as Record<string, unknown>, version: version as number | null, by: request.caller.name }
}

function removalIn(request: ApiRequest) {
  return { settings: { [request.params.name!]: null }, version: null, by: request.caller.name }
}
