import { Type } from '@sinclair/typebox'
import { optionSchema } from '../../api/option-schemas.ts'
import { NEXT } from '../../api/paging.ts'
import {
  COUNT,
  choice,
  field,
  IF_VERSION,
  list,
  nullable,
  object,
  orNull,
  record,
  refine,
  SILENT,
  TEXT,
} from '../../api/schema.ts'
import { CLUSTER_LIMIT_NAMES } from '../../kv/catalog/cluster-limits.ts'
import { COUNTED } from '../../tenant/count-quotas.ts'
import { RESOURCES, type Resource, SETTING_GROUPS, SETTING_SOURCES, TENANT_STATES } from '../../tenant/index.ts'
import { DELETION_STEPS } from './deletion/progress.ts'
import { REASON_CHARS_MAX } from './state-records.ts'

export const TENANTS = object({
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
  choiceGates: Type.Optional(
    record(field('string'), { description: 'The feature gates that single choices or values need.' }),
  ),
  gate: Type.Optional(field('string', 'The feature gate that must be open before the setting can be changed.')),
  source: choice(SETTING_SOURCES, { description: 'Where the effective value comes from.' }),
  origin: Type.Optional(field('string', 'The node whose configuration file supplied the value for the whole cluster.')),
})
export const LIST = object({
  tenant: orNull('string', 'Tenant name, or null for the defaults of all tenants.'),
  version: field('integer', 'Version of the stored settings, for a conditional update. 0 if none are stored.'),
  settings: list(SETTING),
  /** A setting that is probably a mistake also gets one. */
  warnings: list(
    field('string'),
    'One warning for each setting that has no effect or whose change waits, with the reason.',
  ),
})
export const CHANGE = object({
  settings: record(Type.Union([field(['string', 'number', 'boolean', 'null']), list(TEXT)]), {
    minProperties: 1,
    description:
      'Values by setting name. Text such as "yes", "10Mi", "100k" or "1m30s" is accepted, and null unsets a setting.',
  }),
  version: Type.Optional(IF_VERSION),
})
export const QUOTAS = object({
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
      /** Null if the ranges that count it do not respond. */
      used: orNull('number', "The tenant's cluster-wide usage of the resource, or null if currently unknown."),
      limit: orNull('number', "The tenant's limit for the resource, or null if unlimited."),
    }),
  ),
  silent: refine(SILENT, {
    description: 'Nodes that did not respond, and whose usage is therefore not included in the totals.',
  }),
})

/** The quotas that refuse publishes until data is removed. */
export const STORAGE_QUOTAS = ['persistentSessionBytes', 'streamBytes', 'retainTopics', 'retainBytes'] as const
const LARGEST_QUEUE = object({
  name: field('string', 'A client id, or a shared subscription.'),
  bytes: field('integer'),
})
export const FULL_QUOTAS = object({
  quotas: list(
    object({
      tenant: field('string'),
      name: choice(STORAGE_QUOTAS, { type: 'string' }),
      used: field('integer'),
      limit: field('integer'),
      /** Also null if the queues cannot be read. */
      largestQueue: Type.Union([LARGEST_QUEUE, Type.Null()], {
        description: "The tenant's largest queue. Null unless the quota is persistentSessionBytes.",
      }),
    }),
  ),
  more: field('boolean', 'true if further quotas are full.'),
  silent: SILENT,
})

export const LIMITS = object({
  limits: list(
    object({
      name: choice(CLUSTER_LIMIT_NAMES, { type: 'string' }),
      used: field('integer', 'What all tenants use together.'),
      limit: field('integer', 'The value in force.'),
      default: field('integer'),
      max: field('integer', 'The highest value that can be set.'),
    }),
  ),
})
export const LIMITS_CHANGE = object({
  limits: record(field(['string', 'number', 'null']), {
    minProperties: 1,
    description: 'Values by name. Text such as "20k" or "12Mi" is accepted, and null restores the default.',
  }),
})

export const REASON = refine(field('string', 'A note for operators. The tenant never sees it.'), {
  maxLength: REASON_CHARS_MAX,
})
export const STATE = object({
  tenant: TEXT,
  state: choice(TENANT_STATES),
  reason: REASON,
  by: orNull('string', 'The name of the token that set the state, or null if the tenant is active.'),
  sinceMs: orNull('integer', 'When the state was set, in milliseconds since 1970, or null if the tenant is active.'),
})

export const DELETION = object({
  tenant: TEXT,
  state: choice(TENANT_STATES),
  counts: record(field('integer'), {
    description: 'What the tenant has, by kind, such as `users` or `sessions`. A kind with nothing is left out.',
  }),
  uncounted: list(field('string', 'Why a service is missing from `counts`.')),
  comesBack: list(field('string', 'Something that a configuration file or an outside provider would bring back.')),
  progress: nullable(
    object({
      step: choice(DELETION_STEPS),
      waitingFor: list(field('string', 'A node that has not yet ended its work for the tenant.')),
      problem: orNull('string', 'Why the step has failed so far. The cluster keeps trying.'),
    }),
  ),
})
