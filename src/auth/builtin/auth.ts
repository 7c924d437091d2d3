import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { RecordReader } from '../../kv/records/index.ts'
import type { AuthPlugin, AuthRequest, AuthResult, AwayClient, ClientCertificate } from '../../plugin/contract.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { FilePermissions, type FileSubject } from '../file-permissions.ts'
import {
  BAD_CREDENTIALS,
  type CertificateMapping,
  type ClaimedLogin,
  NO_CERTIFICATE_MAPPING,
  NO_PASSWORD,
  readClaim,
  readField,
  refused,
} from '../identity.ts'
import type { UserDirectory } from '../offline-limits.ts'
import { DEFAULT_COST_MS, parseStoredPassword } from '../password.ts'
import { collectUserCount, PasswordChecker, type PasswordProviderOptions } from '../passwords/checker.ts'
import { Accounts } from './accounts.ts'
import { BoundClientIds, type ClientIdBindings } from './bound-client-ids.ts'
import { isRecordName, type User } from './records.ts'

export interface BuiltinAuthOptions extends PasswordProviderOptions {
  /** Returns how a listener maps client certificates to tenants and users. */
  certificates?: ((listener: string) => CertificateMapping) | undefined
}

const NO_ATTRIBUTES: Readonly<Record<string, string>> = Object.freeze({})
const NOT_LOADED = refused(0x88, 'this node has not received the users of the cluster yet')

/**
 * Implements `auth: builtin`: users and roles that are stored in the cluster. A login reads only this node's replica,
 * so it needs no quorum.
 */
export class BuiltinAuth implements AuthPlugin, MetricSource {
  readonly name = 'builtin'
  readonly directory: UserDirectory = {
    revision: (tenant) => this.#accounts?.revision(tenant) ?? 0,
    limitsOf: (...user) => (this.#accounts?.records.loaded ? this.#accounts.limitsOf(...user) : 'unavailable'),
    permissionsOf: ({ tenant, user, clientId }) => {
      const accounts = this.#accounts
      if (!accounts?.records.loaded || accounts.find(tenant, user) === null) return undefined
      return new FilePermissions(accounts.open(tenant, user), { tenant, user, clientId, by: 'password' })
    },
  }
  readonly #options: BuiltinAuthOptions
  readonly #passwords: PasswordChecker
  #accounts: Accounts | null = null
  #bindings: BoundClientIds | null = null

  constructor(options: BuiltinAuthOptions) {
    this.#options = options
    this.#passwords = options.passwords ?? new PasswordChecker(options)
  }

  get generation(): number {
    return this.#accounts?.generation ?? 0
  }

  hasChanged(tenant: string, generation: number): boolean {
    return this.#accounts?.hasChanged(tenant, generation) ?? false
  }

  /**
   * Gives this auth plugin access to the stored users and roles. It is a separate step because storage is opened only
   * after the plugins have started. Until then, logins are refused with 0x88 (server unavailable).
   */
  attach(records: RecordReader): ClientIdBindings {
    this.#accounts = new Accounts(records)
    this.#bindings = new BoundClientIds(records, this.#options.clock)
    return this.#bindings
  }

  async stop(): Promise<void> {
    this.#accounts?.close()
    this.#bindings?.close()
  }

  authenticate(request: AuthRequest, _owner?: string, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    const { certificates, tenantFromUser } = this.#options
    const mapping = certificates?.(request.listener) ?? NO_CERTIFICATE_MAPPING
    const claim = readClaim(request, mapping, tenantFromUser)
    if (!claim.ok) return refused(0x86, claim.reason)
    if (claim.user === null)
      return request.password === null ? refused(0x87, 'a user name is required') : BAD_CREDENTIALS
    const accounts = this.#accounts
    if (!accounts?.records.loaded) return NOT_LOADED
    const subject = { tenant: claim.tenant, user: claim.user, clientId: request.clientId }
    if (claim.proven) {
      const user = accounts.find(claim.tenant, claim.user)
      const certified: FileSubject = { by: 'certificate', ...subject }
      if (user === null) return admitByCertificate(accounts, certified, request.certificate!, mapping)
      return admit(accounts, user, certified)
    }
    if (request.password === null) return NO_PASSWORD
    return this.#checkPassword(accounts, { by: 'password', ...subject }, request, wait)
  }

  /** While the users are not loaded, any name may be one of them. */
  knows(request: AuthRequest): boolean {
    const mapping = this.#options.certificates?.(request.listener) ?? NO_CERTIFICATE_MAPPING
    const claim = readClaim(request, mapping, this.#options.tenantFromUser)
    if (!claim.ok) return true
    if (claim.user === null) return false
    if (claim.proven && ((mapping.roleFrom ?? 'none') !== 'none' || mapping.role)) return true
    return !this.#accounts?.records.loaded || this.#accounts.find(claim.tenant, claim.user) !== null
  }

  claimedLogin(request: AuthRequest): ClaimedLogin | null {
    const { certificates, tenantFromUser } = this.#options
    const claim = readClaim(request, certificates?.(request.listener) ?? NO_CERTIFICATE_MAPPING, tenantFromUser)
    if (!claim.ok || claim.user === null || !this.#accounts?.records.loaded) return null
    const { tenant, user } = claim
    return { tenant, user, boundClientId: this.#accounts.find(tenant, user)?.clientId ?? null }
  }

  /**
   * Checks whether an offline client may publish its will message. While the stored users and roles are not loaded yet,
   * every will is allowed, because a refused will would be lost.
   */
  mayPublishWill({ tenant, user, clientId, certificateRole }: AwayClient, { topic }: Pick<Message, 'topic'>): boolean {
    if (!this.#accounts?.records.loaded) return true
    const account = this.#accounts.open(tenant, user, certificateRole)
    return new FilePermissions(account, { tenant, user, clientId, by: 'password' }).publish(topic)
  }

  collect(sink: MetricSink): void {
    const records = this.#accounts?.records
    if (this.#options.passwords === undefined) this.#passwords.collect(sink)
    if (records?.loaded) collectUserCount(sink, records.count('users'))
  }

  #checkPassword(
    accounts: Accounts,
    subject: FileSubject,
    request: AuthRequest,
    wait?: LoginWait,
  ): AuthResult | Promise<AuthResult> {
    const { tenant, user: name } = subject
    const storedHash = accounts.find(tenant, name)?.passwordHash ?? ''
    const stored = parseStoredPassword(storedHash)
    const check = {
      provider: 'builtin',
      tenant,
      user: name,
      stored,
      slowestMs: DEFAULT_COST_MS,
      request,
      wait,
      otherTenant: this.#options.tenantFromUser === false ? undefined : () => accounts.otherTenantOf(name),
    } as const
    return this.#passwords.check(check, () => {
      if (!accounts.records.loaded) return NOT_LOADED
      const user = accounts.find(tenant, name)
      return user?.passwordHash === storedHash
        ? admit(accounts, user, { ...subject, passwordHash: storedHash })
        : BAD_CREDENTIALS
    })
  }
}

/**
 * Decides on the login of a client that has proven its identity. It is accepted unless its user is disabled or is
 * restricted to another client id.
 */
function admit(accounts: Accounts, user: User, subject: FileSubject): AuthResult {
  if (user.disabled) return refused(0x87, 'the user is disabled')
  if (user.clientId !== null && user.clientId !== subject.clientId) {
    return refused(0x87, 'the user may not connect with this client id')
  }
  const permissions = new FilePermissions(accounts.open(user.tenant, user.name), subject)
  const identity = { tenant: user.tenant as TenantId, user: user.name, attributes: NO_ATTRIBUTES, permissions }
  return { result: 'accepted', identity }
}

/** Admits a client by its certificate alone, without a stored user. */
function admitByCertificate(
  accounts: Accounts,
  subject: FileSubject,
  certificate: ClientCertificate,
  { roleFrom = 'none', role: fallback = null }: CertificateMapping,
): AuthResult {
  if (roleFrom === 'none' && fallback === null)
    return refused(0x87, 'the user that the certificate names does not exist')
  const { tenant, user } = subject
  // An operator must be able to store a disabled user of this name.
  if (!isRecordName(user)) return refused(0x87, 'the certificate does not hold a valid user name')
  const role = (roleFrom === 'none' ? null : readField(certificate, roleFrom)) ?? fallback
  if (role === null) return refused(0x87, `the certificate needs one field "${roleFrom}" that names a user role`)
  if (!isRecordName(role) || !accounts.hasRole(tenant, role))
    return refused(0x87, `the certificate's user role ${JSON.stringify(role.slice(0, 100))} does not exist`)
  const permissions = new FilePermissions(accounts.open(tenant, user, role), subject)
  const identity = { tenant: tenant as TenantId, user, attributes: { certificateRole: role }, permissions }
  return { result: 'accepted', identity }
}
