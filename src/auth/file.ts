import { readFile } from 'node:fs/promises'
import type { Clock } from '../base/clock.ts'
import { BrokerError, errorMessage } from '../base/errors.ts'
import type { TenantId } from '../base/ids.ts'
import { decodeText, describeFileError } from '../base/io/text-file.ts'
import type { Logger } from '../base/logging.ts'
import type { Message } from '../base/message.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { AuthPlugin, AuthRequest, AuthResult, AwayClient } from '../plugin/contract.ts'
import { CredentialCache } from './credential-cache.ts'
import { warnAboutFileMounts } from './file-mount.ts'
import { FilePermissions, type FileSubject } from './file-permissions.ts'
import { FileRuleSet } from './file-rules.ts'
import { FileWatch, fingerprint } from './file-watch.ts'
import { HashPool } from './hash-pool.ts'
import { type CertificateMapping, NO_CERTIFICATE_MAPPING, readClaim, refused } from './identity.ts'
import { isLineFormat, parseAclFile, parseUsersFile, userKey } from './users-file.ts'

export interface FileAuthOptions {
  /** Path of the users file, which may also contain the ACL. */
  path: string
  /** Path of a separate ACL file; null if the ACL is in the users file or there is none. */
  aclPath: string | null
  clock: Clock
  logger: Logger
  /** Returns how a listener maps client certificates to tenants and users. */
  certificates?: (listener: string) => CertificateMapping
  /**
   * Whether some listener takes user names from client certificates. If false, every user must be in the users file.
   * Default true.
   */
  certificateUsers?: boolean
  /** Maximum number of concurrent password hashes. Each occupies one of libuv's 4 pool threads. */
  hashesMax?: number
  /** Maximum number of queued password hashes. Further logins are refused with 0x89. */
  hashesWaitingMax?: number
  /** Interval in ms at which the users and ACL files are polled, for file systems that send no change notifications. */
  pollMs?: number
}

const HASHES_MAX = 2
/**
 * The default length of the password hash queue: about ten seconds of hashing, which is as long as a client waits for
 * its CONNACK.
 */
const HASHES_WAITING_MAX = 256
/**
 * Maximum time that a password hash may be queued. It is shorter than the default timeout for plugin calls; see
 * `node/plugins.ts`.
 */
const HASH_WAIT_MS_MAX = 4_000
const POLL_MS = 5_000
/** Time in ms that a users or ACL file must stay unchanged after an in-place write before it is read. */
const QUIET_MS = 1_000
const CACHE_OPTIONS = { entriesMax: 100_000, acceptedMs: 24 * 3600_000, refusedMs: 5_000 }

const NO_ATTRIBUTES: Readonly<Record<string, string>> = Object.freeze({})
const BAD_CREDENTIALS: AuthResult = refused(0x86, 'bad user name or password')

/**
 * Implements `auth: file`: users with hashed passwords, and an ACL, in files that are reloaded when they change.
 *
 * The first login with a password takes about 100 ms to hash it. The result is cached until the stored hash changes. A
 * login with an unknown user name takes just as long. An unreadable file makes startup fail. After startup, the error
 * is logged and the previous content stays in effect.
 */
export class FileAuth implements AuthPlugin, MetricSource {
  readonly name = 'file'
  readonly pool: HashPool
  readonly cache = new CredentialCache(CACHE_OPTIONS)
  #options: FileAuthOptions
  /**
   * Holds the current users and ACL, and is shared with every connection's permissions. Each reload replaces `rules`.
   */
  readonly #current: { rules: FileRuleSet } = { rules: FileRuleSet.empty() }
  /** Password checks in flight, by credential, so that clients with the same user name and password share one hash. */
  readonly #checks = new Map<string, Promise<boolean>>()
  #generation = 0
  #watch: FileWatch | null = null
  #reloading: Promise<void> | null = null
  #lastRead = ''
  /**
   * The last fingerprint (inode, size and timestamps) of the users and ACL files while they are being modified in
   * place, and since when it has been unchanged.
   */
  #changing = { found: '', sinceMs: 0 }
  #cancelCheck: () => void = () => {}
  #reloadFailures = 0
  #hasInlineRules = false

  constructor(options: FileAuthOptions) {
    this.#options = options
    this.pool = new HashPool({
      clock: options.clock,
      runningMax: options.hashesMax ?? HASHES_MAX,
      waitingMax: options.hashesWaitingMax ?? HASHES_WAITING_MAX,
      waitMsMax: HASH_WAIT_MS_MAX,
    })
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
   * Switches to these files, and loads them now if they differ from those last read. Resolves with true if it loaded
   * them. A failure is logged, and the previous content stays in effect.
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

  /** Reloads the files if one of them has changed since the last attempt. Never rejects. */
  async reloadIfChanged(): Promise<void> {
    while (this.#reloading !== null) await this.#reloading
    this.#reloading = this.#reload().finally(() => {
      this.#reloading = null
    })
    await this.#reloading
  }

  authenticate(request: AuthRequest): AuthResult | Promise<AuthResult> {
    const mapping = (this.#options.certificates ?? (() => NO_CERTIFICATE_MAPPING))(request.listener)
    const claim = readClaim(request, mapping)
    if (!claim.ok) return refused(0x86, claim.reason)
    const subject = { tenant: claim.tenant, user: claim.user ?? '', clientId: request.clientId }
    if (claim.proven) return this.#accept({ by: 'certificate', ...subject })
    if (claim.user === null) return this.#acceptAnonymous({ by: 'anonymous', ...subject }, request)
    if (request.password === null) return BAD_CREDENTIALS
    return this.#checkPassword({ by: 'password', ...subject }, request.password)
  }

  /**
   * Authorizes the will of an offline client, whose authentication method is no longer known. A user without a password
   * in the users file is assumed to have used a certificate, if certificate logins are enabled.
   */
  mayPublishWill({ tenant, user, clientId }: AwayClient, { topic }: Pick<Message, 'topic'>): boolean {
    const hasPassword = (this.#current.rules.users.get(userKey(tenant, user))?.password ?? null) !== null
    const isCertified = !hasPassword && this.#options.certificateUsers !== false
    const by = user === '' ? 'anonymous' : isCertified ? 'certificate' : 'password'
    return new FilePermissions(this.#current, { tenant, user, clientId, by }).publish(topic)
  }

  collect(sink: MetricSink): void {
    const { pool } = this
    sink.gauge('flockmq_auth_hashes_running', 'Password hashes being computed.', pool.running)
    sink.gauge('flockmq_auth_hashes_waiting', 'Password hashes queued.', pool.waiting)
    sink.counter('flockmq_auth_hashes_total', 'Password hashes computed.', pool.doneTotal)
    sink.counter(
      'flockmq_auth_hashes_refused_total',
      'Logins refused because the password hash queue was full.',
      pool.refusedTotal,
    )
    sink.gauge('flockmq_auth_users', 'Users in the users file.', this.#current.rules.users.size)
    sink.counter('flockmq_auth_reload_failures_total', 'Failed reloads of the users or ACL file.', this.#reloadFailures)
  }

  #accept(subject: FileSubject): AuthResult {
    const permissions = new FilePermissions(this.#current, subject)
    const { user } = subject
    const tenant = subject.tenant as TenantId
    return { result: 'accepted', identity: { tenant, user, attributes: NO_ATTRIBUTES, permissions } }
  }

  /** Refuses a password without a user name (MQTT 5.0 3.1.2.9), because it identifies no user. */
  #acceptAnonymous(subject: FileSubject, request: AuthRequest): AuthResult {
    if (request.password !== null) return BAD_CREDENTIALS
    if (this.#current.rules.admits(subject)) return this.#accept(subject)
    return refused(0x87, 'a user name is required')
  }

  #checkPassword(subject: FileSubject, password: Uint8Array): AuthResult | Promise<AuthResult> {
    const { rules } = this.#current
    const { users, decoy } = rules
    const id = userKey(subject.tenant, subject.user)
    const stored = users.get(id)?.password ?? decoy
    const key = this.cache.keyOf(id, stored.text, password)
    const known = this.cache.recall(key, this.#options.clock.monotonic())
    if (known === 'accepted') return this.#accept(subject)
    if (known === 'refused') return BAD_CREDENTIALS
    let check = this.#checks.get(key)
    if (check === undefined) {
      // Password hashes for all unknown user names share one queue, so that guessing names does not delay the logins of
      // real tenants.
      check = this.pool
        .run(users.has(id) ? subject.tenant : '', () => rules.verify(stored, password))
        .then((right) => {
          this.cache.remember(key, right, this.#options.clock.monotonic())
          // The users file may have been reloaded during the hash, so check that the stored password is still the same.
          return right && this.#current.rules.users.get(id)?.password?.text === stored.text
        })
        .finally(() => this.#checks.delete(key))
      this.#checks.set(key, check)
    }
    return check.then(
      (accepted) => (accepted ? this.#accept(subject) : BAD_CREDENTIALS),
      (error: unknown) => {
        if (error instanceof BrokerError && error.code === 'OVERLOADED') return refused(0x89, error.message)
        throw error
      },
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
    const { path, aclPath } = this.#options
    const text = await readText(path)
    const users = parseUsersFile(text, path)
    // Guard against a truncated YAML users file. An empty file would parse as a mosquitto password file, which has no
    // ACL. Users who authenticate by certificate would then be allowed everything.
    if (this.#hasInlineRules && users.users.size === 0 && isLineFormat(text, path)) {
      throw new BrokerError(
        'CONFIG_INVALID',
        `"${path}" is empty, but had an "acl:" section before and may be truncated`,
      )
    }
    this.#hasInlineRules = users.acl !== null
    if (aclPath === null) return new FileRuleSet(users)
    if (users.acl !== null) {
      throw new BrokerError(
        'CONFIG_INVALID',
        `Cannot use both "${aclPath}" and the section "acl:" of "${path}": keep the ACL in only one of them`,
      )
    }
    return new FileRuleSet({ ...users, acl: parseAclFile(await readText(aclPath), aclPath) })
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
    return decodeText(await readFile(path))
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException
    const why = code === 'ENOENT' ? 'there is no such file; create it with "flockmq passwd"' : describeFileError(cause)
    throw new BrokerError('CONFIG_INVALID', `Cannot read "${path}": ${why}`, { cause })
  }
}
