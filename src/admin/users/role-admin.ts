import { DEFAULT_ROLE, decodeRole, encodeRole, type Role, validateName } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { roleWarnings, type Warned, withWarnings } from '../typing-warnings.ts'
import { type NameQuery, scanOf } from './paging.ts'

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

const ROLES_PER_TENANT_MAX = 10_000

/** Manages the roles of `plugins.auth: builtin`. */
export class RoleAdmin {
  readonly #records: RecordStore

  constructor(records: RecordStore) {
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

  /** Creates a role, or replaces its rules. */
  async set(role: Role): Promise<RoleInfo> {
    const write = encodeRole(role)
    await this.#records.sync()
    if ((await this.#records.write([write], { countMax: ROLES_PER_TENANT_MAX })).isOverLimit) {
      throw new BrokerError('QUOTA_EXCEEDED', `The tenant "${role.tenant}" already has ${ROLES_PER_TENANT_MAX} roles`)
    }
    return infoOf(decodeRole(write))
  }

  async delete(tenant: string, name: string): Promise<void> {
    await this.#records.sync()
    this.show(tenant, name)
    await this.#records.write([{ table: 'roles', tenant, name, value: null }])
  }
}

function infoOf(role: Role): RoleInfo {
  return withWarnings({ ...role, initial: false }, roleWarnings(role))
}
