/** Parses and validates the definitions of declared groups, for the configuration file, the API and backups. */

import { BrokerError } from '../base/errors.ts'
import type { MapOption, OptionTable, OptionValues } from '../base/options/option.ts'
import { invalidOptions, type OptionProblem, quoted, readOptions } from '../base/options/option-mapping.ts'
import type { GroupSettings } from '../domain/group-settings.ts'
import { isTenantName, type TenantId } from '../domain/ids.ts'
import { filterProblem } from '../domain/topic.ts'
import type { GroupDefinition } from './contract.ts'

/** The limits on the groups of one configuration file. */
export const GROUPS_MAX = 1_000
export const GROUPS_PER_TENANT_MAX = 100
/** The filter is a part of the storage key of each queued message. */
const FILTER_BYTES_MAX = 1_024
const NAME_RULE = '1 to 128 letters, digits and _ . : @ -, and not only dots'

export const GROUP_OPTIONS = {
  tenant: { type: 'string', default: 'default', sentence: 'Tenant whose messages the group collects.' },
  filter: {
    type: 'string',
    default: null,
    required: true,
    sentence: 'Topic filter of the messages. Workers subscribe to $share/NAME/FILTER. It cannot be changed later.',
  },
  messagesMax: {
    type: 'integer',
    default: null,
    absent: "the tenant's groupQueueMessagesMax when the group is created",
    min: 0,
    max: 10_000_000,
    unit: 'count',
    retains: true,
    sentence: 'Maximum queued messages; 0 = no limit.',
  },
  bytesMax: {
    type: 'integer',
    default: null,
    absent: "the tenant's groupQueueBytesMax when the group is created",
    min: 64 * 1024,
    max: 64 * 1024 ** 3,
    allowsZero: true,
    unit: 'bytes',
    retains: true,
    sentence: 'Maximum size of the queued messages; 0 = no limit.',
  },
  dropPolicy: {
    type: 'choice',
    default: null,
    absent: 'refuse when the group is created',
    choices: ['oldest', 'newest', 'refuse'],
    sentence: "What the full queue does: drop its 'oldest' or 'newest' message, or 'refuse' QoS 1 and 2 publishes.",
  },
  orderKey: {
    type: 'string',
    default: null,
    absent: "none, unless the tenant's settings order the group when it is created",
    pattern: '^(none|publisher|topic|level[1-9][0-9]?)$',
    allowed: 'none, publisher, topic, or one of level1 to level99',
    sentence: 'What the group orders by. Messages with one key go to one worker, in order.',
  },
  window: {
    type: 'integer',
    default: 32,
    min: 1,
    max: 32_766,
    unit: 'count',
    sentence: 'Maximum unacknowledged messages of one worker.',
  },
  ackTimeoutSeconds: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 86_400,
    unit: 'seconds',
    sentence:
      'Time after which an unacknowledged message goes to another worker. Set it above your longest job; 0 = no limit.',
  },
  attemptsMax: {
    type: 'integer',
    default: 5,
    min: 0,
    max: 100,
    unit: 'count',
    sentence: 'Failed deliveries after which a message becomes a dead letter; 0 = no limit.',
  },
  requireAcks: {
    type: 'boolean',
    default: null,
    absent: "the tenant's groupRequireAcks when the group is created",
    sentence: 'Whether the group refuses subscriptions at QoS 0, and sends every message at QoS 1.',
  },
  deadLetterPause: {
    type: 'boolean',
    default: null,
    absent: 'true when the group is created',
    sentence:
      'Whether further dead letters wait for a success or a pause, so that an outage of the workers causes only a few.',
  },
} as const satisfies OptionTable

/** The `groups` section of the configuration. */
export const GROUPS_OPTION = {
  type: 'map',
  entryName: 'group',
  sentence:
    'Declared groups, which collect messages for $share/NAME/FILTER whatever their workers do. They are stored in the cluster at start-up. Removing one from the file deletes no data.',
  default: {},
  entries: GROUP_OPTIONS,
} as const satisfies MapOption

export type GroupOptions = OptionValues<typeof GROUP_OPTIONS>

/** The settings that a new group gets unless it states them. All but the policy come from its tenant. */
export type InheritedSettings = Pick<
  GroupSettings,
  'messagesMax' | 'bytesMax' | 'dropPolicy' | 'orderKey' | 'requireAcks'
>

export function isGroupName(name: string): boolean {
  return /^[\w.:@-]{1,128}$/.test(name) && !/^\.+$/.test(name)
}

export function validateGroupName(name: string): void {
  if (isGroupName(name)) return
  throw new BrokerError('INVALID_ARGUMENT', `${quoted(name)} is not a valid group name: it must be ${NAME_RULE}`)
}

/**
 * Validates a group's options. Durations and sizes may have units, as in `5m` and `1Gi`. Throws INVALID_ARGUMENT with the
 * key and cause of each problem.
 * @param fallback the values of omitted options: the definition that is being changed, or the tenant's settings
 */
export function parseGroupDefinition(
  tenant: TenantId,
  name: string,
  input: unknown,
  fallback: InheritedSettings,
): GroupDefinition {
  validateGroupName(name)
  const options = readOptions('group', GROUP_OPTIONS, input, { deadLetterPause: true, ...fallback, tenant })
  const problems = problemsOf(options)
  if (problems.length === 0 && options.tenant !== tenant)
    problems.push({ key: 'tenant', problem: `is "${options.tenant}", but the request is for tenant "${tenant}"` })
  if (problems.length > 0) throw invalidOptions('group', problems)
  return { name, ...options } as GroupDefinition
}

/** Returns the problems of the configuration's `groups` that the option table cannot express. */
export function checkConfiguredGroups(groups: Readonly<Record<string, GroupOptions>>): string[] {
  const entries = Object.entries(groups)
  const problems = entries.flatMap(([name, options]) => {
    if (!isGroupName(name)) return `groups.${name}: the name is not allowed; must be ${NAME_RULE}`
    return problemsOf(options).map(({ key, problem }) => `groups.${name}.${key}: ${problem}`)
  })
  if (entries.length > GROUPS_MAX) return [...problems, `groups: must have at most ${GROUPS_MAX} entries`]
  const tenants = entries.map(([, { tenant }]) => tenant)
  for (const tenant of new Set(tenants)) {
    if (tenants.filter((other) => other === tenant).length > GROUPS_PER_TENANT_MAX)
      problems.push(`groups: must have at most ${GROUPS_PER_TENANT_MAX} entries for tenant "${tenant}"`)
  }
  return problems
}

function problemsOf({ tenant, filter }: GroupOptions): OptionProblem[] {
  const problems: OptionProblem[] = []
  if (!isTenantName(tenant)) problems.push({ key: 'tenant', problem: 'must be 1 to 64 letters, digits and _ . : @ -' })
  const problem = problemOfFilter(filter)
  return problem === null ? problems : [...problems, { key: 'filter', problem }]
}

function problemOfFilter(filter: string | null): string | null {
  if (!filter) return 'is required: give a topic filter, such as jobs/#'
  const bytes = Buffer.byteLength(filter)
  if (bytes > FILTER_BYTES_MAX) return `must have at most ${FILTER_BYTES_MAX} bytes, not ${bytes}`
  const problem = filterProblem(filter, 'a group has only one')
  return problem && `${quoted(filter)} ${problem}`
}
