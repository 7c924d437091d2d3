import { BrokerError, errorMessage } from '../base/errors.ts'
import { describeFileError, readListFile } from '../base/io/text-file.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { DEFAULT_TENANT, type TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import type { AuthPlugin, AuthRequest, AuthResult, AwayClient, Identity } from '../plugin/contract.ts'
import type { LoginWait } from '../plugin/login-wait.ts'
import { warnAboutFileMounts } from './file-mount.ts'
import type { Guests } from './file-options.ts'
import { FilePermissions, type FileSubject } from './file-permissions.ts'
import { FileRuleSet } from './file-rules.ts'
import { fileWarnings } from './file-warnings.ts'
import { FileWatch, fingerprint } from './file-watch.ts'
import {
  type CertificateMapping,
  NO_CERTIFICATE_MAPPING,
  NO_PASSWORD,
  readClaim,
  refused,
  userNameReader,
} from './identity.ts'
import type { UserDirectory } from './offline-limits.ts'
import { collectUserCount, PasswordChecker, type PasswordProviderOptions } from './passwords/checker.ts'
import { isLineFormat, parseAclFile, parseUsersFile, userKey } from './users-file.ts'

export interface FileAuthOptions extends PasswordProviderOptions {
  /** Path of the users file, which may also contain the ACL. */
  path: string
  /** Path of a separate ACL file; null if the ACL is in the users file or there is none. */
  aclPath: string | null
  /** The clients that are accepted without a password check, besides those that the users file allows. */
  guests?: Guests | undefined
  logger: Logger
  /** Returns how a listener maps client certificates to tenants and users. */
  certificates?: (listener: string) => CertificateMapping
  /**
   * Whether some listener takes user names from client certificates. If false, every user must be in the users file.
   * Default true.
   */
  certificateUsers?: boolean
  /** Interval in ms at which the users and ACL files are polled, for file systems that send no change notifications. */
  pollMs?: number
}

const POLL_MS = 5_000
/** Time in ms that a users or ACL file must stay unchanged after an in-place write before it is read. */
const QUIET_MS = 1_000

const NO_ATTRIBUTES: Readonly<Record<string, string>> = Object.freeze({})
const BAD_CREDENTIALS: AuthResult = refused(0x86, 'bad user name or password')

/**
 * Implements `auth: file`: users with hashed passwords, and an ACL, in files that are reloaded when they change.
 *
 * An unreadable file makes startup fail. After startup, the error is logged and the previous content stays in effect.
 */
export class FileAuth implements AuthPlugin, MetricSource {
  readonly name = 'file'
  readonly directory: UserDirectory = {
    revision: () => this.#generation,
    limitsOf: (tenant, user) => this.#current.rules.users.get(userKey(tenant, user))?.limits,
    permissionsOf: (client) => this.#offlinePermissions(client),
  }
  readonly #passwords: PasswordChecker
  #options: FileAuthOptions
  /** The current users and ACL. All connections share this object, so that a reload only has to replace `rules`. */
  readonly #current: { rules: FileRuleSet } = { rules: FileRuleSet.empty() }
  #generation = 0
  #watch: FileWatch | null = null
  #reloading: Promise<void> | null = null
  #lastRead = ''
  /**
   * The latest fingerprint of the users and ACL files (inode, size and timestamps), and the time when it last changed.
   * A reload waits until the fingerprint is stable, so that it does not read a half-edited file.
   */
  #changing = { found: '', sinceMs: 0 }
  #cancelCheck: () => void = () => {}
  #reloadFailures = 0
  #hasInlineRules = false

  constructor(options: FileAuthOptions) {
    this.#options = options
    this.#passwords = options.passwords ?? new PasswordChecker(options)
  }

  get content(): FileRuleSet['content'] {
    return this.#current.rules.content
  }

  get generation(): number {
    return this.#generation
  }

  /** Throws CONFIG_INVALID if a file is missing or invalid. */
  async start(): Promise<void> {
    this.#lastRead = await this.#fingerprint()
    this.#adopt(await this.#read())
    await this.#watchFiles()
  }

  /**
   * Sets the paths of the users and ACL files, and loads the files now if they differ from those last read. Resolves
   * with true if it loaded them. A failure is logged, and the previous content stays in effect.
   */
  async refresh(path: string, aclPath: string | null): Promise<boolean> {
    const generation = this.#generation
    if (path !== this.#options.path || aclPath !== this.#options.aclPath) {
      this.#options = { ...this.#options, path, aclPath }
      await this.#watchFiles()
    }
    await this.reloadIfChanged()
    return this.#generation !== generation
  }

  async #watchFiles(): Promise<void> {
    const { path, aclPath, clock, pollMs } = this.#options
    const files = aclPath === null ? [path] : [path, aclPath]
    await warnAboutFileMounts(files, this.#options.logger)
    this.#watch?.close()
    this.#watch = new FileWatch(files, clock, pollMs ?? POLL_MS, () => void this.#checkFiles())
  }

  async stop(): Promise<void> {
    this.#watch?.close()
    this.#watch = null
    this.#cancelCheck()
    await this.#reloading
  }

  /** Reloads the users and ACL files if one of them has changed since the last attempt. Never rejects. */
  async reloadIfChanged(): Promise<void> {
    while (this.#reloading !== null) await this.#reloading
    this.#reloading = this.#reload().finally(() => {
      this.#reloading = null
    })
    await this.#reloading
  }

  authenticate(request: AuthRequest, _owner?: string, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    const mapping = (this.#options.certificates ?? (() => NO_CERTIFICATE_MAPPING))(request.listener)
    const claim = readClaim(request, mapping, this.#options.tenantFromUser)
    if (!claim.ok) return refused(0x86, claim.reason)
    const subject = { tenant: claim.tenant, user: claim.user ?? '', clientId: request.clientId }
    if (claim.proven) return this.#accept({ by: 'certificate', ...subject })
    if (claim.user === null || request.username === '') {
      return this.#acceptAnonymous({ by: 'anonymous', ...subject }, request)
    }
    const guest: FileSubject = { by: 'guest', ...subject }
    if (this.#current.rules.admits(guest)) return this.#accept(guest)
    if (request.password === null) return NO_PASSWORD
    return this.#checkPassword({ by: 'password', ...subject }, request, wait)
  }

  knows(request: AuthRequest): boolean {
    const mapping = this.#options.certificates?.(request.listener) ?? NO_CERTIFICATE_MAPPING
    const claim = readClaim(request, mapping, this.#options.tenantFromUser)
    return !claim.ok || (claim.user !== null && this.#current.rules.users.has(userKey(claim.tenant, claim.user)))
  }

  /**
   * The authentication method of an offline client is no longer known. A user without a password in the users file is
   * assumed to have used a certificate, if certificate logins are enabled.
   */
  #offlinePermissions({ tenant, user, clientId }: AwayClient): FilePermissions {
    const hasPassword = (this.#current.rules.users.get(userKey(tenant, user))?.password ?? null) !== null
    const isCertified = !hasPassword && this.#options.certificateUsers !== false
    const isGuest = this.#current.rules.admits({ tenant, user, clientId, by: 'guest' })
    const by = user === '' ? 'anonymous' : isGuest ? 'guest' : isCertified ? 'certificate' : 'password'
    return new FilePermissions(this.#current, { tenant, user, clientId, by })
  }

  mayPublishWill(client: AwayClient, { topic }: Pick<Message, 'topic'>): boolean {
    return this.#offlinePermissions(client).publish(topic)
  }

  hasUsersOf(tenant: string): boolean {
    const prefix = userKey(tenant, '')
    for (const key of this.#current.rules.users.keys()) if (key.startsWith(prefix)) return true
    return false
  }

  collect(sink: MetricSink): void {
    if (this.#options.passwords === undefined) this.#passwords.collect(sink)
    collectUserCount(sink, this.#current.rules.users.size)
    sink.counter('flockmq_auth_reload_failures_total', 'Failed reloads of the users or ACL file.', this.#reloadFailures)
  }

  #accept(subject: FileSubject): AuthResult {
    const permissions = new FilePermissions(this.#current, subject)
    const { user } = subject
    const tenant = subject.tenant as TenantId
    const identity: Identity = { tenant, user, attributes: NO_ATTRIBUTES, permissions }
    if (subject.by === 'guest') identity.unverified = true
    return { result: 'accepted', identity }
  }

  /**
   * Decides on a client whose user name is absent or empty. A password without a user name (MQTT 5.0 3.1.2.9)
   * identifies no user, so it is refused unless the option `guests` accepts the client, which ignores passwords.
   */
  #acceptAnonymous(subject: FileSubject, request: AuthRequest): AuthResult {
    const { username, password } = request
    const hasPassword = password !== null && (username === null || password.length > 0)
    if (hasPassword && (this.#options.guests ?? 'none') === 'none') return BAD_CREDENTIALS
    if (this.#current.rules.admits(subject)) return this.#accept(subject)
    return username === null ? refused(0x87, 'a user name is required') : BAD_CREDENTIALS
  }

  #checkPassword(subject: FileSubject, request: AuthRequest, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    const { tenant, user } = subject
    const { users, slowestMs } = this.#current.rules
    const id = userKey(tenant, user)
    const stored = users.get(id)?.password ?? null
    const otherTenant = this.#options.tenantFromUser === false ? undefined : () => otherTenantOf(users, user)
    return this.#passwords.check(
      { provider: 'file', tenant, user, stored, slowestMs, request, wait, otherTenant },
      () =>
        this.#current.rules.users.get(id)?.password?.text === stored!.text ? this.#accept(subject) : BAD_CREDENTIALS,
    )
  }

  /**
   * Reloads changed files. A file that is modified in place is read only once it stops changing, because a half-written
   * file may lack its ACL and would then allow everything.
   */
  async #checkFiles(): Promise<void> {
    const { clock } = this.#options
    const found = await this.#fingerprint()
    if (this.#watch === null || found === this.#lastRead) return
    if (isWrittenInPlace(this.#lastRead, found)) {
      const now = clock.monotonic()
      if (found !== this.#changing.found) this.#changing = { found, sinceMs: now }
      const leftMs = this.#changing.sinceMs + QUIET_MS - now
      if (leftMs > 0) {
        this.#cancelCheck()
        this.#cancelCheck = clock.after(leftMs, () => void this.#checkFiles())
        return
      }
    }
    await this.reloadIfChanged()
  }

  async #reload(): Promise<void> {
    const before = await this.#fingerprint()
    if (before === this.#lastRead) return
    this.#lastRead = before
    try {
      this.#adopt(await this.#read())
      const { path } = this.#options
      this.#options.logger.info(
        { path, users: this.#current.rules.users.size },
        'Reloaded the users and the ACL from disk',
      )
    } catch (error) {
      this.#reloadFailures++
      const problem = errorMessage(error)
      this.#options.logger.error({ problem }, 'Cannot reload users and ACL: keeping the previous version')
    }
  }

  #adopt(rules: FileRuleSet): void {
    this.#current.rules = rules
    this.#generation++
  }

  async #read(): Promise<FileRuleSet> {
    const { path, aclPath, guests } = this.#options
    const readName = userNameReader(this.#options.tenantFromUser)
    const text = await readText(path)
    const users = parseUsersFile(text, path, readName)
    // Guard against a truncated YAML users file. An empty file would parse as a mosquitto password file, which has no
    // ACL. Users who authenticate by certificate would then be allowed everything.
    if (this.#hasInlineRules && users.users.size === 0 && isLineFormat(text, path)) {
      throw new BrokerError(
        'CONFIG_INVALID',
        `The users file "${path}" is empty, but had an "acl:" section before and may be truncated`,
      )
    }
    this.#hasInlineRules = users.acl !== null
    this.#warn(path, fileWarnings(users))
    if (aclPath === null) return new FileRuleSet(users, guests)
    if (users.acl !== null) {
      throw new BrokerError(
        'CONFIG_INVALID',
        `Cannot use both "${aclPath}" and the section "acl:" of "${path}": keep the ACL in only one of them`,
      )
    }
    const acl = parseAclFile(await readText(aclPath), aclPath, readName)
    this.#warn(aclPath, fileWarnings(acl))
    return new FileRuleSet({ ...users, acl }, guests)
  }

  #warn(path: string, warnings: string[]): void {
    if (warnings.length > 0) this.#options.logger.warn({ path, warnings }, 'A users or ACL file has probable mistakes')
  }

  async #fingerprint(): Promise<string> {
    const { path, aclPath } = this.#options
    const users = await fingerprint(path)
    return aclPath === null ? users : `${users} ${await fingerprint(aclPath)}`
  }
}

/**
 * Whether the users or ACL file was written in place, and so may be incomplete: it changed but kept its inode, or is
 * newly created. A file that was renamed over the old one is always complete.
 */
function isWrittenInPlace(before: string, now: string): boolean {
  const known = before.split(' ')
  const inode = (print: string) => print.split(':')[0]
  return now
    .split(' ')
    .some((print, i) => print !== known[i] && (known[i] === 'missing' || inode(print) === inode(known[i]!)))
}

async function readText(path: string): Promise<string> {
  try {
    return await readListFile(path)
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException
    const why = code === 'ENOENT' ? 'there is no such file; create it with "flockmq passwd"' : describeFileError(cause)
    throw new BrokerError('CONFIG_INVALID', `Cannot read "${path}": ${why}`, { cause })
  }
}

/** The tenants that have users in each version of the users file. */
const tenantsByUsers = new WeakMap<object, string[]>()

function otherTenantOf(users: ReadonlyMap<string, unknown>, user: string): string | null {
  const tenants = tenantsByUsers.getOrInsertComputed(users, () => [
    ...new Set(Array.from(users.keys(), (key) => key.slice(0, key.indexOf('\0')))),
  ])
  return tenants.find((tenant) => tenant !== DEFAULT_TENANT && users.has(userKey(tenant, user))) ?? null
}
