import type { Output } from '../../api/schema.ts'
import {
  DEFAULT_ROLE,
  decodeRole,
  encodeRole,
  type Role,
  rolesOf,
  type User,
  validateName,
} from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import { checkVersion } from '../../base/version-check.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { RecordScan } from '../../kv/records/index.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import { parseUserLimits } from '../../tenant/user-limits.ts'
import { type NetworkWarnings, roleWarnings, type Warned, withWarnings } from '../typing-warnings.ts'
import { type Ceiling, withinCeiling } from './ceiling.ts'
import { findUser } from './default-role.ts'
import type { ROLES } from './schemas.ts'
import { hasLimits, hasNetworks, type LimitsGate, type UserInput } from './user-input.ts'

export interface RoleInfo extends Role, Warned {
  initial: boolean
  version: number
}

export interface RoleList extends Output<typeof ROLES> {
  roles: RoleInfo[]
}

type RoleChange = Pick<Role, 'tenant' | 'name'> & Partial<Pick<Role, 'rules'>> & Pick<UserInput, 'limits'>

/** Maximum attempts to write a role that other requests change at the same time. */
const ATTEMPTS_MAX = 20

/** Manages the roles of `plugins.auth: builtin`. */
export class RoleAdmin {
  readonly #records: RecordStore
  readonly #quotas: CountQuotas | undefined
  readonly #networkWarnings: NetworkWarnings
  readonly #requireLimitsGate: LimitsGate | undefined

  constructor(
    records: RecordStore,
    requireLimitsGate?: LimitsGate,
    networkWarnings: NetworkWarnings = () => [],
    quotas?: CountQuotas,
  ) {
    this.#quotas = quotas
    this.#requireLimitsGate = requireLimitsGate
    this.#records = records
    this.#networkWarnings = networkWarnings
  }

  /**
   * Lists a page of a tenant's roles. The first page starts with the default role, even if that role is not stored. The
   * default role does not count towards `limit`.
   */
  list(tenant: string, query: NameQuery): RoleList {
    const { records, next } = this.#records.scan(scanOf('roles', tenant, query))
    const roles = records
      .filter(({ name }) => name !== DEFAULT_ROLE)
      .map((record) => this.#infoOf(decodeRole(record), record.version))
    if (query.after === undefined && DEFAULT_ROLE.startsWith(query.prefix ?? '')) {
      roles.unshift(this.show(tenant, DEFAULT_ROLE))
    }
    return { roles, next: next?.name ?? null }
  }

  find(tenant: string, name: string): RoleInfo | null {
    validateName('role name', name)
    const record = this.#records.get({ table: 'roles', tenant, name })
    if (record !== null) return this.#infoOf(decodeRole(record), record.version)
    if (name !== DEFAULT_ROLE) return null
    return { tenant, name, rules: [], initial: false, version: 0 }
  }

  show(tenant: string, name: string): RoleInfo {
    const role = this.find(tenant, name)
    if (role !== null) return role
    throw new BrokerError('NOT_FOUND', `There is no role "${name}" in tenant "${tenant}"`)
  }

  /**
   * Creates a role, or replaces its rules, its limits or both.
   * @param ceiling set if a tenant's own token makes the change
   * @param version the version that the stored role must have, or 0 if it must not exist
   */
  async set(change: RoleChange, ceiling?: Ceiling, version?: number): Promise<RoleInfo> {
    const { tenant, name } = change
    if (change.rules === undefined && change.limits === undefined) {
      throw new BrokerError('INVALID_ARGUMENT', 'A role needs "rules", "limits" or both')
    }
    encodeRole({ rules: [], ...change }) // Invalid input is reported even without a quorum.
    if (hasLimits(change)) await this.#requireLimitsGate?.([change])
    const contended = () => new BrokerError('CONFLICT', `The role "${name}" is being changed by other requests: retry`)
    return compareAndSet(ATTEMPTS_MAX, contended, async () => {
      await this.#records.sync()
      const expected = this.#records.get({ table: 'roles', tenant, name })?.version ?? 0
      checkVersion(`role "${name}"`, version, expected)
      const before = this.find(tenant, name)
      const initial = before?.initial === true && change.rules === undefined
      const { rules = before?.rules ?? [], limits: given = before?.limits } = change
      const limits = parseUserLimits(given, (problem) => new BrokerError('INVALID_ARGUMENT', problem))
      const limited = withinCeiling(`role "${name}"`, limits, before, ceiling)
      const write = { ...encodeRole({ tenant, name, rules, initial, ...limited }), expected }
      const countMax = countQuotaOf(this.#quotas, tenant, 'rolesMax')
      const written = await this.#records.write([write], { countMax })
      if (written.isOverLimit) {
        throw new BrokerError('QUOTA_EXCEEDED', `The tenant "${tenant}" already has ${countMax} roles (rolesMax)`)
      }
      return written.conflicts.length === 0 ? this.#infoOf(decodeRole(write), written.version) : RETRY
    })
  }

  /**
   * Deletes a role that no user has. The default role loses its rules and limits instead.
   * @param force also deletes a role that users have, unless that would change the networks from which one may connect
   */
  async delete(tenant: string, name: string, force: boolean, checkpoint: () => Promise<void>): Promise<void> {
    await this.#records.sync()
    const refusal = (why: string) => new BrokerError('CONFLICT', `Cannot delete role "${name}": ${why}`)
    const limitsNetworks = (each: string) => each === name || hasNetworks(this.find(tenant, each) ?? {})
    const hasRole = (user: User) => rolesOf(user).includes(name)
    const isLimited = (user: User) => hasRole(user) && !hasNetworks(user) && rolesOf(user).find(limitsNetworks) === name
    const limited =
      hasNetworks(this.show(tenant, name)) && (await findUser(this.#records, tenant, isLimited, checkpoint))
    if (limited) {
      throw refusal(
        `that would lift the network limit of its users, such as "${limited.name}". Give them another role, or first remove the limit with \`flockmq roles set ${name} --limits networks=\``,
      )
    }
    const user = force ? null : await findUser(this.#records, tenant, hasRole, checkpoint)
    if (user !== null) {
      throw refusal(
        `users have it, such as "${user.name}". Give them another role first. With --yes (API: force=true), they lose its ACL entries, including those that deny`,
      )
    }
    const value = name === DEFAULT_ROLE ? encodeRole({ tenant, name, rules: [] }).value : null
    await this.#records.write([{ table: 'roles', tenant, name, value }])
  }

  #infoOf(role: Role, version: number): RoleInfo {
    const warnings = [...this.#networkWarnings(role.limits?.networks ?? []), ...roleWarnings(role)]
    return withWarnings({ ...role, initial: role.initial === true, version }, warnings)
  }
}

/** Selects one page of a tenant's users or roles. */
export interface NameQuery extends Pick<RecordScan, 'prefix' | 'limit'> {
  /** The last name of the previous page. */
  after?: string | undefined
}

export function scanOf(table: 'users' | 'roles', tenant: string, { prefix, after, limit }: NameQuery): RecordScan {
  return { table, tenant, prefix, limit, after: after === undefined ? null : { tenant, name: after } }
}
