import { DEFAULT_TENANT } from '../domain/ids.ts'
import type { UserLimits } from '../tenant/user-limits.ts'
import { type Acl, AclIndex, type ClientAcl } from './acl.ts'
import type { Guests } from './file-options.ts'
import type { FileRules, FileSubject } from './file-permissions.ts'
import { MosquittoAcl } from './mosquitto-acl.ts'
import { costMs } from './password.ts'
import { type FileUser, type UsersFile, userKey } from './users-file.ts'

/** Maximum number of users whose compiled ACL is cached and shared between connections. */
const SHARED_MAX = 10_000

/** An immutable snapshot of the users and ACL files. A reload creates a new one. */
export class FileRuleSet implements FileRules {
  readonly users: ReadonlyMap<string, FileUser>
  /** The cost of the most expensive password hash. */
  readonly slowestMs: number
  /** The parsed files, which nodes compare. */
  readonly content: Omit<UsersFile, 'acl'> & { acl: Acl | MosquittoAcl | null }
  readonly #anonymous: boolean
  readonly #unlisted: boolean
  readonly #acl: AclIndex | MosquittoAcl | null
  readonly #shared = new Map<string, ClientAcl>()

  constructor(file: FileRuleSet['content'], guests: Guests = 'none') {
    const passwords = [...file.users.values()].map((user) => user.password)
    this.users = file.users
    this.content = file
    this.slowestMs = passwords.reduce((ms, password) => Math.max(ms, password === null ? 0 : costMs(password)), 0)
    this.#anonymous = file.anonymous || guests !== 'none'
    this.#unlisted = guests === 'unlisted'
    this.#acl = file.acl === null || file.acl instanceof MosquittoAcl ? file.acl : new AclIndex(file.acl)
  }

  static empty(): FileRuleSet {
    return new FileRuleSet({ users: new Map(), anonymous: false, acl: null })
  }

  /**
   * True if the users file allows the client to connect. A client with a certificate need not be listed there, because
   * the CA vouches for it. A user that is listed without a password can log in only with a certificate.
   */
  admits(subject: FileSubject): boolean {
    switch (subject.by) {
      case 'certificate':
        return true
      case 'anonymous':
        return this.#anonymous && subject.tenant === DEFAULT_TENANT
      case 'guest':
        return (
          this.#unlisted && subject.tenant === DEFAULT_TENANT && !this.users.has(userKey(subject.tenant, subject.user))
        )
      case 'password':
        return (this.users.get(userKey(subject.tenant, subject.user))?.password ?? null) !== null
    }
  }

  permitsAll(subject: FileSubject): boolean {
    if (this.#acl === null) return true
    return subject.by !== 'anonymous' && this.users.get(userKey(subject.tenant, subject.user))?.superuser === true
  }

  limitsOf({ tenant, user }: FileSubject): UserLimits | undefined {
    return this.users.get(userKey(tenant, user))?.limits
  }

  compile(subject: FileSubject): ClientAcl {
    const key = userKey(subject.tenant, subject.user)
    const known = this.#shared.get(key)
    if (known !== undefined) return known
    const { acl, shared } = this.#acl!.compile(subject)
    if (shared && this.#shared.size < SHARED_MAX) this.#shared.set(key, acl)
    return acl
  }
}
