import type { RecordReader } from '../../kv/records/index.ts'
import type { ClientLimits } from '../../tenant/user-limits.ts'
import { AclIndex, type AclRule } from '../acl.ts'
import { AclIntersection } from '../acl-intersection.ts'
import { TopicTemplate } from '../acl-template.ts'
import { decodeRole, type Limited, type Role, type RoleRule, rolesOf, type User } from './records.ts'

/** Maximum number of compiled ACLs cached per tenant. There is one ACL for each combination of roles. */
const POLICIES_MAX = 1_000

/** The ACL that results from a list of roles, or null for full access within the tenant. */
export type Policy = AclIndex | AclIntersection | null

/**
 * Compiles and caches the ACL for each combination of roles in one tenant. The whole object is replaced when one of the
 * tenant's roles changes.
 */
export class TenantPolicies {
  /**
   * True once one of the tenant's roles has changed. The ACLs that this object compiled from the old roles are then
   * outdated.
   */
  stale = false
  readonly #records: RecordReader
  readonly #tenant: string
  readonly #policies = new Map<string, Policy>()
  readonly #roleLimits = new Map<string, ClientLimits | undefined>()

  constructor(records: RecordReader, tenant: string) {
    this.#records = records
    this.#tenant = tenant
  }

  /**
   * Returns the ACL of a user with these roles, compiling it if it is not cached. Throws UNAVAILABLE if that needs role
   * definitions which this node has not loaded.
   */
  of(roles: readonly string[]): Policy {
    return this.#cached(roles.join('\0'), () => this.#compile(rolesOf({ roles }), 'deny'))
  }

  /**
   * Like {@link of}, for roles that have no order. The first matching rule of each role decides for that role, and one
   * role's denial outranks what the others allow.
   */
  ofUnordered(roles: readonly string[]): Policy {
    if (roles.length <= 1) return this.of(roles)
    return this.#cached(`\0${roles.join('\0')}`, () => {
      const denying = roles.filter((name) => {
        const role = this.#role(name)
        return role !== null && !role.initial && role.rules.some(({ effect }) => effect === 'deny')
      })
      const granted = this.#compile(roles, 'deny')
      if (denying.length === 0) return granted
      const indexes = [granted, ...denying.map((name) => this.#compile([name], 'allow'))]
      return new AclIntersection(indexes.filter((index) => index !== null))
    })
  }

  /** Returns each limit from the user itself, or else from the first of its roles that has it. */
  limitsOf({ roles, ...own }: Pick<User, 'roles'> & Limited): ClientLimits | undefined {
    let limits = clientLimitsOf(own)
    for (const name of rolesOf({ roles })) {
      if (!this.#roleLimits.has(name)) this.#roleLimits.set(name, clientLimitsOf(this.#role(name) ?? {}))
      const ofRole = this.#roleLimits.get(name)
      limits = limits && ofRole ? overriding(limits, ofRole) : (limits ?? ofRole)
    }
    return limits
  }

  #cached(key: string, compile: () => Policy): Policy {
    let policy = this.#policies.get(key)
    if (policy === undefined) {
      policy = compile()
      if (this.#policies.size >= POLICIES_MAX) this.#policies.clear()
      this.#policies.set(key, policy)
    }
    return policy
  }

  #role(name: string): Role | null {
    const record = this.#records.get({ table: 'roles', tenant: this.#tenant, name })
    return record && decodeRole(record)
  }

  #compile(roles: readonly string[], unmatched: 'allow' | 'deny'): AclIndex | null {
    const rules: AclRule[] = []
    const whole = `${roles.length === 1 ? 'role' : 'roles'} ${roles.map((name) => `"${name}"`).join(', ')}`
    const names = { whole, rules: [] as string[] }
    const indexOf = (byDefault: 'allow' | 'deny') =>
      new AclIndex({ byDefault, rules, partialSubscriptions: 'filter', names })
    for (const name of roles) {
      const role = this.#role(name)
      if (role === null) continue
      // Full access covers everything that the user's earlier roles have not denied.
      if (role.initial) return rules.length === 0 ? null : indexOf('allow')
      rules.push(...role.rules.map(toAclRule))
      names.rules.push(...role.rules.map((_, index) => `ACL entry ${index + 1} of role "${name}"`))
    }
    return indexOf(unmatched)
  }
}

function clientLimitsOf({ limits, cappedLimits }: Limited): ClientLimits | undefined {
  return cappedLimits === undefined ? limits : { capped: cappedLimits, ...limits }
}

function overriding(first: ClientLimits, second: ClientLimits): ClientLimits {
  const capped = [...(first.capped ?? []), ...(second.capped ?? []).filter((name) => !(name in first))]
  return { ...second, ...first, capped }
}

function toAclRule({ effect, action, topics }: RoleRule): AclRule {
  const templates = topics.map((text) => {
    const template = TopicTemplate.parse(text)
    // A role's topic patterns are validated before they are stored. If one is invalid anyway, err on the safe side: in
    // a deny rule it matches `#`, and in an allow rule it matches nothing.
    if (typeof template !== 'string') return template
    return effect === 'deny' ? (TopicTemplate.parse('#') as TopicTemplate) : []
  })
  return { effect, action, users: null, tenants: null, clients: null, topics: templates.flat() }
}
