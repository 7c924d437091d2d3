import type { RecordReader } from '../../kv/records/index.ts'
import type { AwayClient, Permissions } from '../../plugin/contract.ts'
import type { ClientLimits } from '../../tenant/user-limits.ts'
import { AclIndex } from '../acl.ts'
import { Accounts, UserRules } from '../builtin/accounts.ts'
import type { TenantPolicies } from '../builtin/policy.ts'
import { FilePermissions } from '../file-permissions.ts'
import type { FoundLimits, RoleDirectory } from '../offline-limits.ts'
import type { SigningKey } from './key-revocation.ts'

/** What a verified token contributes to the access that its roles grant. */
export interface TokenTerms {
  limits?: ClientLimits | undefined
  /** The key whose revocation ends the access. */
  signer?: SigningKey | undefined
  /**
   * True if the token lacks its `permissionsClaim`. Such a token was never allowed anything, so the full access that an
   * upgrade leaves to the role `default` is not its own.
   */
  lacksPermissions?: boolean
}

const ENABLED = { disabled: false, clientId: null, passwordHash: null }
const REVOKED = new UserRules(null, null)
const NOTHING = new AclIndex({ byDefault: 'deny', rules: [], names: { whole: "the token's user roles", rules: [] } })

/** Applies the cluster's roles to the clients whose tokens name them. Stored users play no part in it. */
export class TokenRoles implements RoleDirectory {
  #accounts: Accounts | null = null

  /** Increases whenever a role changes that a client may have. */
  get generation(): number {
    return this.#accounts?.generation ?? 0
  }

  attach(records: RecordReader): void {
    this.#accounts = new Accounts(records)
  }

  close(): void {
    this.#accounts?.close()
  }

  revision(tenant: string): number {
    return this.#accounts?.revision(tenant) ?? 0
  }

  limitsOf(tenant: string, roles: readonly string[], limits: ClientLimits): FoundLimits {
    if (!this.#accounts?.records.loaded) return 'unavailable'
    return new TokenAccount(this.#accounts, tenant, roles, { limits }).rules.limitsOf()
  }

  permissionsOf(
    { tenant, user, clientId }: AwayClient,
    roles: readonly string[],
    terms: TokenTerms = {},
  ): Permissions | undefined {
    if (!this.#accounts?.records.loaded) return undefined
    return new FilePermissions(new TokenAccount(this.#accounts, tenant, roles, terms), {
      tenant,
      user,
      clientId,
      by: 'password',
    })
  }
}

/** The current access rules of one token. */
class TokenAccount {
  readonly #accounts: Accounts
  readonly #tenant: string
  readonly #roles: readonly string[]
  readonly #terms: TokenTerms
  #policies: TenantPolicies
  #rules: UserRules

  constructor(accounts: Accounts, tenant: string, roles: readonly string[], terms: TokenTerms) {
    this.#accounts = accounts
    this.#tenant = tenant
    this.#roles = roles
    this.#terms = terms
    this.#policies = accounts.policiesOf(tenant)
    this.#rules = this.#read()
  }

  /** Hot path: called for every permission check. While the replica is being replaced, the last rules apply. */
  get rules(): UserRules {
    if (this.#terms.signer?.isRevoked) return REVOKED
    if (this.#policies.stale && this.#accounts.records.loaded) {
      this.#policies = this.#accounts.policiesOf(this.#tenant)
      this.#rules = this.#read()
    }
    return this.#rules
  }

  #read(): UserRules {
    const { limits, lacksPermissions } = this.#terms
    // Most names in a token are not the broker's. Without them, more tokens share a compiled ACL.
    const roles = this.#roles.filter((name) => this.#accounts.hasRole(this.#tenant, name))
    if (roles.length === 0) return new UserRules(ENABLED, NOTHING, limits)
    // Only the former full access of the role `default` has no ACL.
    const granting = lacksPermissions ? roles.filter((name) => this.#policies.of([name]) !== null) : roles
    const policy = granting.length === 0 ? NOTHING : this.#policies.ofUnordered(granting)
    return new UserRules(ENABLED, policy, this.#policies.limitsOf({ roles, ...(limits && { limits }) }))
  }
}
