/** The `roles` list of the configuration file. It is a list, because tenants often have roles of the same name. */

import { decodeRole, encodeRole, type Role, USER_LIMITS } from '../auth/builtin/records.ts'
import { parseRuleLine } from '../auth/builtin/rule-lines.ts'
import { BrokerError, errorMessage } from '../base/errors.ts'
import type { OptionValues, RecordsOption } from '../base/options/option.ts'
import { DEFAULT_TENANT } from '../domain/ids.ts'
import { findStrayInPattern, strayWarnings } from '../domain/stray-characters.ts'
import { USER_LIMIT_OPTIONS } from '../tenant/user-limits.ts'

type Unset<Options> = { [Name in keyof Options]: Omit<Options[Name], 'default'> & { readonly default: null } }

const LIMIT_OPTIONS = Object.fromEntries(
  Object.entries(USER_LIMIT_OPTIONS).map(([name, spec]) => [
    name,
    { ...spec, default: null, absent: "the tenant's settings apply" },
  ]),
) as unknown as Unset<typeof USER_LIMIT_OPTIONS>

export const ROLES_OPTION = {
  type: 'records',
  reload: 'always',
  entryName: 'role',
  max: 10_000,
  sentence:
    'User roles, which say what users may publish and subscribe to. They are stored in the cluster at start-up. Removing one from the file does not delete it.',
  entries: {
    name: {
      type: 'string',
      default: null,
      required: true,
      sentence: 'Name of the user role, unique within its tenant.',
    },
    tenant: { type: 'string', default: DEFAULT_TENANT, sentence: 'Tenant of the user role.' },
    rules: {
      type: 'list',
      default: [],
      itemsMax: USER_LIMITS.topicsMax,
      sentence:
        'ACL entries as `flockmq roles set` takes them, such as `allow publish sensors/%u/#`. The first matching entry wins, and the rest is denied.',
    },
    limits: {
      type: 'group',
      sentence: "Limits of the user role's users, in place of the tenant's.",
      options: {
        ...LIMIT_OPTIONS,
        networks: {
          type: 'list',
          default: [],
          sentence:
            'IP addresses and CIDR ranges from which the users may connect, and `unix` for Unix sockets. Without any, all are allowed.',
        },
      },
    },
  },
} as const satisfies RecordsOption

type RoleOptions = OptionValues<typeof ROLES_OPTION.entries>

/** Returns the role as the cluster stores it. Throws INVALID_ARGUMENT if it is invalid. */
export function configuredRole({ tenant, name, rules: lines, limits }: RoleOptions): Role {
  if (name === null) throw new BrokerError('INVALID_ARGUMENT', 'name is required')
  const rules = lines.map((line) => {
    const rule = parseRuleLine(line)
    if (typeof rule === 'string') throw new BrokerError('INVALID_ARGUMENT', rule)
    return rule
  })
  const networks = limits.networks.length === 0 ? null : limits.networks
  return decodeRole(encodeRole({ tenant, name, rules, limits: { ...limits, networks } }))
}

export function checkConfiguredRoles(roles: readonly RoleOptions[]): string[] {
  const keys = new Set<string>()
  return roles.flatMap((options, index) => {
    try {
      const { tenant, name } = configuredRole(options)
      if (keys.has(`${tenant}/${name}`)) return `roles.${index}: the tenant "${tenant}" already has a role "${name}"`
      keys.add(`${tenant}/${name}`)
      return []
    } catch (error) {
      return `roles.${index}: ${errorMessage(error)}`
    }
  })
}

/** Returns the likely typing errors. */
export function configuredRoleWarnings(roles: readonly RoleOptions[]): string[] {
  return roles.flatMap(({ name, rules }, index) => {
    const topics = rules
      .map((line) => parseRuleLine(line))
      .flatMap((rule) => (typeof rule === 'string' ? [] : rule.topics))
    const ofRules = topics.flatMap((topic) => strayWarnings(`roles.${index}.rules: topic`, topic, findStrayInPattern))
    return [...strayWarnings(`roles.${index}.name:`, name ?? ''), ...ofRules]
  })
}
