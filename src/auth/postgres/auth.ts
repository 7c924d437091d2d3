import { BrokerError } from '../../base/errors.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { HttpEnvironment } from '../../base/net/http-client.ts'
import type { TenantId } from '../../domain/ids.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { AuthPlugin, AuthRequest, AuthResult, Permissions } from '../../plugin/contract.ts'
import { DEADLINE_MS, type GuardOptions, PluginGuard } from '../../plugin/guard.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { type CertificateMapping, NO_CERTIFICATE_MAPPING, NO_PASSWORD, readClaim, refused } from '../identity.ts'
import { ALL_PERMISSIONS } from '../none.ts'
import { costMs, DEFAULT_COST_MS, type StoredPassword } from '../password.ts'
import { type PasswordCheck, PasswordChecker } from '../passwords/checker.ts'
import { collectRemembered, RememberedLogins } from '../remembered-logins.ts'
import { ACL_ROWS_MAX, type AclResult, ANY_ACCESS, readRules } from './acl-rows.ts'
import { Database } from './database.ts'
import { type AuthPostgresOptions, checkPostgresOptions } from './options.ts'
import { ACCESS, RulePermissions } from './permissions.ts'
import { type Bindings, compileStatement, type Statement } from './statement.ts'
import { isTrue, readLimits, readPassword, readTenant } from './user-row.ts'

export interface PostgresAuthContext {
  guard: GuardOptions
  certificates?: ((listener: string) => CertificateMapping) | undefined
  /** A checker that is shared with other providers. Its owner reports its metrics. */
  passwords?: PasswordChecker | undefined
  environment?: HttpEnvironment | undefined
}

type PasswordLogin = Pick<PasswordCheck, 'request' | 'wait'>

const NO_ATTRIBUTES: Readonly<Record<string, string>> = Object.freeze({})
/** The fraction of the plugin call timeout that one database operation may take. A login needs several. */
const OPERATION_SHARE = 0.4
/** The fraction for the whole login, so that `whenDown` applies before the broker stops waiting. */
const LOGIN_SHARE = 0.9

/**
 * Implements `auth: postgres`. A login reads the user, checks the password, and only then reads the rules, so messages cause no
 * queries and a wrong password causes one. Any failure refuses the login as unavailable, unless `whenDown` has a result.
 */
export class PostgresAuth implements AuthPlugin, MetricSource {
  readonly name = 'postgres'
  readonly generation = 0
  readonly #options: AuthPostgresOptions
  readonly #context: PostgresAuthContext
  readonly #login: Statement
  readonly #superuser: Statement | null
  readonly #acl: Statement | null
  readonly #usesAddress: boolean
  readonly #database: Database
  readonly #guard: PluginGuard
  readonly #passwords: PasswordChecker
  readonly #logins: RememberedLogins
  /** The cost of the most expensive hash that the database has returned. */
  #slowestMs: number | null = null

  constructor(options: AuthPostgresOptions, context: PostgresAuthContext) {
    const [problem] = checkPostgresOptions(options)
    if (problem !== undefined) throw new BrokerError('CONFIG_INVALID', problem)
    const { guard, environment } = context
    const { clock, deadlineMs = DEADLINE_MS } = guard
    const compile = (query: string | null, rowsMax: number) =>
      query === null ? null : (compileStatement(query, rowsMax) as Statement)
    this.#options = options
    this.#context = context
    this.#login = compile(options.loginQuery, 1)!
    this.#superuser = compile(options.superuserQuery, 1)
    this.#acl = compile(options.aclQuery, ACL_ROWS_MAX + 1)
    this.#usesAddress = [this.#login, this.#superuser, this.#acl].some((each) => each?.parameters.includes('peerhost'))
    const timeoutMs = Math.ceil(deadlineMs * OPERATION_SHARE)
    this.#database = new Database({ ...options, url: options.url!, clock, timeoutMs, environment })
    this.#guard = new PluginGuard('postgres-queries', { ...guard, deadlineMs: deadlineMs * LOGIN_SHARE })
    this.#passwords = context.passwords ?? new PasswordChecker({ clock })
    this.#logins = new RememberedLogins(options, clock)
  }

  async stop(): Promise<void> {
    this.#database.close()
  }

  authenticate(
    request: AuthRequest,
    attributed: string = DEFAULT_TENANT,
    wait?: LoginWait,
  ): AuthResult | Promise<AuthResult> {
    // The user name never selects the tenant: a query that ignores the tenant would admit the user to all of them.
    const claim = readClaim(request, this.#context.certificates?.(request.listener) ?? NO_CERTIFICATE_MAPPING, false)
    if (!claim.ok) return refused(0x86, claim.reason)
    const password = claim.proven ? null : request.password
    if (!claim.proven && password === null) return NO_PASSWORD
    const bindings = {
      // A name that the login query does not check is unproven, so it must not select rules.
      username: claim.proven || this.#login.parameters.includes('username') ? (claim.user ?? '') : '',
      clientid: request.clientId,
      peerhost: request.address,
      cert_common_name: request.certificate?.commonName ?? '',
      tenant: claim.tenant,
    }
    const key = this.#logins.keyOf(request, this.#usesAddress)
    const owner = claim.tenant === DEFAULT_TENANT ? attributed : claim.tenant
    return this.#guard.call<AuthResult>(
      'login',
      { tenant: claim.tenant, clientId: request.clientId, user: bindings.username, owner, wait },
      async () => {
        const result = await this.#logIn(bindings, password && { request, wait }, owner)
        if (result.result === 'accepted' || result.reasonCode !== 0x89) this.#logins.remember(key, result)
        return result
      },
      () => true,
      (_failure, error) => this.#logins.afterFailure(key, error),
    )
  }

  /** Drops what is kept of a deleted tenant. */
  forgetTenant(tenant: string): void {
    this.#logins.forget(tenant)
  }

  collect(sink: MetricSink): void {
    this.#guard.collect(sink)
    this.#database.collect(sink)
    collectRemembered(sink, this.#logins.size)
  }

  /** @param login null if a certificate has proven the user */
  async #logIn(claimed: Bindings, login: PasswordLogin | null, owner: string): Promise<AuthResult> {
    const [row] = await this.#database.query('loginQuery', this.#login, claimed, owner)
    const tenant = (row && readTenant(row)) ?? (claimed.tenant as TenantId)
    const bindings = { ...claimed, tenant }
    if (login !== null) {
      const refusal = await this.#checkPassword(bindings, row ? readPassword(row, this.#options) : null, login)
      if (refusal !== null) return refusal
    }
    if (row === undefined) return refused(0x87, 'the user that the certificate names does not exist')
    const permissions = isTrue(row.is_superuser) ? ALL_PERMISSIONS : await this.#loadPermissions(bindings)
    const isSelectedById = this.#login.parameters.includes('clientid') && !this.#login.parameters.includes('username')
    const owned = (isSelectedById || isTrue(row.owns_client_id)) && { ownsClientId: true }
    return {
      result: 'accepted',
      identity: {
        tenant,
        user: bindings.username,
        attributes: NO_ATTRIBUTES,
        permissions,
        limits: readLimits(row),
        ...owned,
      },
    }
  }

  /** Returns the refusal, or null if the password is right. */
  #checkPassword(
    { tenant, username, clientid }: Bindings,
    stored: StoredPassword | null,
    login: PasswordLogin,
  ): AuthResult | null | Promise<AuthResult | null> {
    if (stored !== null) this.#slowestMs = Math.max(this.#slowestMs ?? 0, costMs(stored))
    const check: PasswordCheck = {
      provider: 'postgres',
      tenant,
      user: username || clientid,
      stored,
      slowestMs: this.#slowestMs ?? DEFAULT_COST_MS,
      // A query may ignore case, for example. Each spelling of a name must not get guesses of its own.
      account: stored?.text,
      ...login,
    }
    return this.#passwords.check(check, () => null)
  }

  async #loadPermissions(bindings: Bindings): Promise<Permissions> {
    const acl = this.#acl
    if (acl === null) return ALL_PERMISSIONS
    if (this.#superuser !== null) {
      const [row = {}] = await this.#database.query('superuserQuery', this.#superuser, bindings)
      if (isTrue(Object.values(row)[0])) return ALL_PERMISSIONS
    }
    const results: AclResult[] = []
    for (const access of acl.parameters.includes('access') ? Object.values(ACCESS) : [ANY_ACCESS]) {
      results.push({ access, rows: await this.#database.query('aclQuery', acl, { ...bindings, access }) })
    }
    const subject = { tenant: bindings.tenant, user: bindings.username, clientId: bindings.clientid }
    const bound = acl.parameters.map((parameter) => String(bindings[parameter] ?? ''))
    return new RulePermissions(readRules(results, subject, bound), this.#options.noMatch === 'allow')
  }
}
