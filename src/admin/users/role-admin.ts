import { DEFAULT_ROLE, decodeRole, encodeRole, type Role, validateName } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { roleWarnings, type Warned, withWarnings } from '../typing-warnings.ts'
import { type NameQuery, scanOf } from './paging.ts'
import { hasLimits, hasNetworks, type LimitsGate, type UserInput } from './user-input.ts'

export interface RoleInfo extends Role, Warned {
  /**
   * True if this is the default role and no operator has defined it yet. Until then, it grants full access within the
   * tenant.
   */
  initial: boolean
}

export interface RoleList {
  roles: RoleInfo[]
  next: string | null
}

type RoleChange = Pick<Role, 'tenant' | 'name'> & Partial<Pick<Role, 'rules'>> & Pick<UserInput, 'limits'>

const ROLES_PER_TENANT_MAX = 10_000
/** Maximum attempts to write a role that other requests change at the same time. */
const ATTEMPTS_MAX = 20

/** Manages the roles of `plugins.auth: builtin`. */
export class RoleAdmin {
  readonly #records: RecordStore
  readonly #requireLimitsGate: LimitsGate | undefined

  constructor(records: RecordStore, requireLimitsGate?: LimitsGate) {
    this.#requireLimitsGate = requireLimitsGate
    this.#records = records
  }

  /**
   * Lists a page of a tenant's roles. The first page starts with the default role, even if that role is not stored. The
   * default role does not count towards `limit`.
   */
  list(tenant: string, query: NameQuery): RoleList {
    const { records, next } = this.#records.scan(scanOf('roles', tenant, query))
    const roles = records.filter(({ name }) => name !== DEFAULT_ROLE).map((record) => infoOf(decodeRole(record)))
    if (query.after === undefined && DEFAULT_ROLE.startsWith(query.prefix ?? '')) {
      roles.unshift(this.show(tenant, DEFAULT_ROLE))
    }
    return { roles, next: next?.name ?? null }
  }

  find(tenant: string, name: string): RoleInfo | null {
    validateName('role name', name)
    const record = this.#records.get({ table: 'roles', tenant, name })
    if (record !== null) return infoOf(decodeRole(record))
    if (name !== DEFAULT_ROLE) return null
    return { tenant, name, rules: [{ effect: 'allow', action: 'both', topics: ['#'] }], initial: true }
  }

  show(tenant: string, name: string): RoleInfo {
    const role = this.find(tenant, name)
    if (role !== null) return role
    throw new BrokerError('NOT_FOUND', `There is no role "${name}" in tenant "${tenant}"`)
  }

  /** Creates a role, or replaces its rules, its limits or both. */
  async set(change: RoleChange): Promise<RoleInfo> {
    const { tenant, name } = change
    if (change.rules === undefined && change.limits === undefined) {
      throw new BrokerError('INVALID_ARGUMENT', 'A role needs "rules", "limits" or both')
    }
    encodeRole({ rules: [], ...change }) // Invalid input is reported even without a quorum.
    if (change.rules === undefined || hasLimits(change)) await this.#requireLimitsGate?.(hasNetworks(change))
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      await this.#records.sync()
      const expected = this.#records.get({ table: 'roles', tenant, name })?.version ?? 0
      const before = this.find(tenant, name)
      const initial = before?.initial === true && change.rules === undefined
      const write = { ...encodeRole({ rules: [], ...before, ...change, initial }), expected }
      const { conflicts, isOverLimit } = await this.#records.write([write], { countMax: ROLES_PER_TENANT_MAX })
      if (isOverLimit) {
        throw new BrokerError('QUOTA_EXCEEDED', `The tenant "${tenant}" already has ${ROLES_PER_TENANT_MAX} roles`)
      }
      if (conflicts.length === 0) return infoOf(decodeRole(write))
    }
    throw new BrokerError('CONFLICT', `The role "${name}" is being changed by other requests: retry`)
  }

  async delete(tenant: string, name: string): Promise<void> {
    await this.#records.sync()
    this.show(tenant, name)
    await this.#records.write([{ table: 'roles', tenant, name, value: null }])
  }
}

function infoOf(role: Role): RoleInfo {
  return withWarnings({ ...role, initial: role.initial === true }, roleWarnings(role))
}
