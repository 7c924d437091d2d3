import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { RecordKey, RecordPosition, RecordReader } from '../../kv/records/index.ts'
import type { ClientLimits } from '../../tenant/user-limits.ts'
import type { TopicAccess } from '../acl.ts'
import type { FileRules, FileSubject } from '../file-permissions.ts'
import { userKey } from '../users-file.ts'
import { type Policy, TenantPolicies } from './policy.ts'
import { DEFAULT_ROLE, decodeUser, type User } from './records.ts'

type Login = Pick<User, 'disabled' | 'clientId' | 'passwordHash'>

/** A snapshot of a user's permissions. When the user or its roles change, a new object replaces this one. */
export class UserRules implements FileRules {
  readonly #user: Login | null
  readonly #policy: Policy
  readonly #limits: ClientLimits | undefined
  /** The compiled ACL, if it is the same for all clients of the user. */
  #shared: TopicAccess | null = null

  /** @param user null if the user does not exist */
  constructor(user: Login | null, policy: Policy, limits?: ClientLimits) {
    this.#user = user && { disabled: user.disabled, clientId: user.clientId, passwordHash: user.passwordHash }
    this.#policy = policy
    this.#limits = limits
  }

  admits({ clientId, passwordHash }: FileSubject): boolean {
    const user = this.#user
    if (user === null || user.disabled || (user.clientId !== null && user.clientId !== clientId)) return false
    return passwordHash === undefined || passwordHash === user.passwordHash
  }

  limitsOf(): ClientLimits | undefined {
    return this.#limits
  }

  permitsAll(): boolean {
    return this.#policy === null
  }

  compile(subject: FileSubject): TopicAccess {
    if (this.#shared !== null) return this.#shared
    const { acl, shared } = this.#policy!.compile(subject)
    if (shared) this.#shared = acl
    return acl
  }
}

function accountKey(tenant: string, name: string, certificateRole?: string): string {
  return certificateRole === undefined ? userKey(tenant, name) : `${userKey(tenant, name)}\0${certificateRole}`
}

const SEARCHED_TENANTS_MAX = 100
const DELETED = new UserRules(null, null)

/** The current access rules of one user. All of that user's connections on this node share this object. */
export class Account {
  readonly #accounts: Accounts
  readonly #tenant: string
  readonly #name: string
  /** The role that applies while no such user is stored. Only for clients that a certificate alone has admitted. */
  readonly #certificateRole: string | undefined
  #rules = DELETED
  /**
   * The tenant's cache of compiled ACLs, from which this user's rules were taken. Null once the user has been deleted.
   */
  #policies: TenantPolicies | null = null

  constructor(accounts: Accounts, tenant: string, name: string, certificateRole?: string) {
    this.#certificateRole = certificateRole
    this.#accounts = accounts
    this.#tenant = tenant
    this.#name = name
    this.reload()
  }

  /**
   * Returns the user's current access rules. Hot path: called for every permission check. The user records are
   * unavailable while a Raft snapshot is being installed. The previous rules then stay in effect, so that no client is
   * disconnected.
   */
  get rules(): UserRules {
    if (this.#policies?.stale && this.#accounts.records.loaded) this.reload()
    return this.#rules
  }

  /**
   * True once the user has been deleted. Existing connections never regain access, even if a user of the same name is
   * created immediately.
   */
  get deleted(): boolean {
    return this.#policies === null
  }

  reload(): void {
    const role = this.#certificateRole
    const unstored = role === undefined ? null : { roles: [role], disabled: false, clientId: null, passwordHash: null }
    const user = this.#accounts.find(this.#tenant, this.#name) ?? unstored
    this.#policies = user && this.#accounts.policiesOf(this.#tenant)
    this.#rules =
      user === null ? DELETED : new UserRules(user, this.#policies!.of(user.roles), this.#policies!.limitsOf(user))
  }
}

/**
 * Keeps the accounts of connected users up to date with the stored user records. Only connected users are held in
 * memory. A change to any other user's record costs just one map lookup.
 */
export class Accounts {
  readonly records: RecordReader
  /** Increases whenever the access rules of a connected user may have changed. */
  generation = 0
  /**
   * The user accounts that connections are using. An auth plugin is not notified when a connection ends, so it cannot
   * remove them itself. Weak references let the garbage collector do that.
   */
  readonly #accounts = new Map<string, WeakRef<Account>>()
  readonly #collected = new FinalizationRegistry<string>((key) => {
    if (this.#accounts.get(key)?.deref() === undefined) this.#accounts.delete(key)
  })
  readonly #policies = new Map<string, TenantPolicies>()
  /** The roles by tenant that certificates have named. A user has one account for each role of its certificates. */
  readonly #certificateRoles = new Map<string, Set<string>>()
  /** How often each tenant's users or roles have changed, and how often all records were replaced. */
  readonly #changes = new Map<string, number>()
  #replacements = 0
  /** The generation at which all records were last replaced. */
  #replacedAt = 0
  /** The generation at which each tenant's access rules last changed. */
  readonly #changedAt = new Map<string, number>()
  readonly #unwatch: () => void

  constructor(records: RecordReader) {
    this.records = records
    this.#unwatch = records.watch((changed) => this.#changed(changed))
  }

  /** Reads a user from the local replica. */
  find(tenant: string, name: string): User | null {
    const record = this.records.get({ table: 'users', tenant, name })
    return record && decodeUser(record)
  }

  /** Returns a tenant other than `default` that has a user of this name, among the first {@link SEARCHED_TENANTS_MAX}. */
  otherTenantOf(name: string): string | null {
    let after: RecordPosition | null = null
    for (let left = SEARCHED_TENANTS_MAX; left > 0 && this.records.loaded; left--) {
      const tenant: string | undefined = this.records.scan({ table: 'users', after, limit: 1 }).records[0]?.tenant
      if (tenant === undefined) break
      if (tenant !== DEFAULT_TENANT && this.find(tenant, name) !== null) return tenant
      // No tenant name has this character, so the position is behind all of the tenant's users.
      after = { tenant: `${tenant}\x01`, name: '' }
    }
    return null
  }

  /** Rises with every change of the tenant's users and roles, connected or not. */
  revision(tenant: string): number {
    return this.#replacements + (this.#changes.get(tenant) ?? 0)
  }

  /** Whether the access rules of a tenant's connected users may differ from those at an earlier generation. */
  hasChanged(tenant: string, generation: number): boolean {
    return Math.max(this.#replacedAt, this.#changedAt.get(tenant) ?? 0) > generation
  }

  limitsOf(tenant: string, name: string, certificateRole?: string): ClientLimits | undefined | 'no-user' {
    const user = this.find(tenant, name) ?? (certificateRole === undefined ? null : { roles: [certificateRole] })
    return user === null ? 'no-user' : this.policiesOf(tenant).limitsOf(user)
  }

  hasRole(tenant: string, name: string): boolean {
    return name === DEFAULT_ROLE || this.records.get({ table: 'roles', tenant, name }) !== null
  }

  /**
   * Returns a user's account. The account stays up to date with changes to the user for as long as the caller holds a
   * reference to it.
   */
  open(tenant: string, name: string, certificateRole?: string): Account {
    const key = accountKey(tenant, name, certificateRole)
    const known = this.#accounts.get(key)?.deref()
    if (known !== undefined && known.rules !== DELETED) return known
    const account = new Account(this, tenant, name, certificateRole)
    if (certificateRole !== undefined)
      this.#certificateRoles.set(tenant, (this.#certificateRoles.get(tenant) ?? new Set<string>()).add(certificateRole))
    this.#accounts.set(key, new WeakRef(account))
    this.#collected.register(account, key)
    return account
  }

  policiesOf(tenant: string): TenantPolicies {
    let policies = this.#policies.get(tenant)
    if (policies === undefined) {
      policies = new TenantPolicies(this.records, tenant)
      this.#policies.set(tenant, policies)
    }
    return policies
  }

  close(): void {
    this.#unwatch()
  }

  #changed(changed: readonly RecordKey[] | null): void {
    if (changed === null) {
      this.#replacements++
      for (const tenant of [...this.#policies.keys()]) this.#expire(tenant)
      this.#replacedAt = ++this.generation
      return
    }
    for (const { table, tenant, name } of changed) {
      if (table === 'roles' || table === 'users') this.#changes.set(tenant, (this.#changes.get(tenant) ?? 0) + 1)
      if (table === 'roles') this.#expire(tenant)
      if (table !== 'users') continue
      this.#reload(tenant, name)
      for (const role of this.#certificateRoles.get(tenant) ?? []) this.#reload(tenant, name, role)
    }
  }

  #reload(tenant: string, name: string, certificateRole?: string): void {
    const account = this.#accounts.get(accountKey(tenant, name, certificateRole))?.deref()
    if (account === undefined || account.deleted) return
    account.reload()
    this.#changedAt.set(tenant, ++this.generation)
  }

  /**
   * Invalidates the cached access rules of all of a tenant's users. Each user's record and roles are read again when
   * its rules are next needed.
   */
  #expire(tenant: string): void {
    const policies = this.#policies.get(tenant)
    if (policies === undefined) return
    policies.stale = true
    this.#policies.delete(tenant)
    this.#changedAt.set(tenant, ++this.generation)
  }
}
