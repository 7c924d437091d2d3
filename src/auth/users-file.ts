import type { Document, Tags } from 'yaml'
import { BrokerError, errorMessage } from '../base/errors.ts'
import { yaml } from '../base/io/libraries.ts'
import { parseYaml, withoutValue } from '../base/io/yaml-document.ts'
import { isMapping } from '../base/options/mapping.ts'
import { findChoice, readBoolean } from '../base/options/option-value.ts'
import { isTenantName } from '../domain/ids.ts'
import { parseUserLimits, USER_LIMIT_NAMES, type UserLimits } from '../tenant/user-limits.ts'
import type { Acl, AclRule } from './acl.ts'
import { TopicTemplate } from './acl-template.ts'
import { EMQX_ACL, isEmqxAcl } from './emqx-acl.ts'
import { splitUserName, type UserNameReader } from './identity.ts'
import { isMosquittoAcl, MosquittoAcl } from './mosquitto-acl.ts'
import { parseStoredPassword, type StoredPassword } from './password.ts'

/** The validated content of a users file. */
export interface UsersFile {
  /** The users, keyed by {@link userKey} (tenant and user name). */
  users: Map<string, FileUser>
  /** Whether clients without a user name are accepted, as user '' of the default tenant. */
  anonymous: boolean
  /** The ACL, or null if there is none. Every accepted client may then do everything within its tenant. */
  acl: Acl | null
  /** Set if the file has nothing but white space, as after an interrupted copy. */
  isBlank?: true
}

export interface FileUser {
  tenant: string
  name: string
  /** The password hash, or null if the user can authenticate only by certificate. */
  password: StoredPassword | null
  /** A superuser bypasses the ACL within its tenant. */
  superuser: boolean
  limits?: UserLimits
}

/** Returns a unique key for a user. The separator is U+0000, which no tenant name contains. */
export function userKey(tenant: string, name: string): string {
  return `${tenant}\0${name}`
}

/** YAML options that disable number parsing, so that a user or client named 007 does not become 7. */
export const NO_NUMBERS = {
  customTags: (tags: Tags): Tags => tags.filter((tag) => typeof tag === 'string' || !/:(int|float)$/.test(tag.tag)),
}

/**
 * Returns the tenant and user of a YAML entry. Without a `tenant` field, the name is split like a login name
 * (`acme/alice`).
 */
export function nameOf(
  name: string,
  tenant: string | null,
  readName: UserNameReader = splitUserName,
): { tenant: string; user: string } {
  return tenant === null ? readName(name) : { tenant, user: name }
}

/**
 * Parses a users file: YAML (see `conf/users.example.yml`), or the `user:hash` lines of mosquitto_passwd. Any error
 * rejects the whole file, by throwing CONFIG_INVALID with the file, the line and what was expected.
 */
export function parseUsersFile(text: string, file: string, readName: UserNameReader = splitUserName): UsersFile {
  if (isLineFormat(text, file)) return parseLines(text, file, readName)
  rejectMosquittoAcl(text, file)
  const reader = new Reader(text, file)
  const { users, anonymous, acl } = reader.fields([], ['users', 'anonymous', 'acl'])
  if (users === undefined) throw reader.error([], 'missing "users:", which must be a list and may be empty ([])')
  return {
    users: readUsers(reader, readName),
    anonymous: anonymous === undefined ? false : reader.flag(['anonymous'], ['deny', 'allow']),
    acl: acl === undefined ? null : readAcl(reader),
  }
}

/** Parses an ACL file: YAML with only the `acl:` section, or mosquitto's `acl_file`. */
export function parseAclFile(text: string, file: string, readName: UserNameReader = splitUserName): Acl | MosquittoAcl {
  if (isMosquittoAcl(text)) return new MosquittoAcl(text, file, readName)
  const reader = new Reader(text, file)
  if (reader.fields([], ['acl']).acl === undefined) throw reader.error([], 'missing "acl:"')
  return readAcl(reader)
}

/**
 * True if a users file is in mosquitto_passwd format (`user:hash` lines) rather than YAML.
 *
 * The first line that is not a comment decides. It is a `user:hash` line if a hash follows the colon, or if no space
 * follows the colon, which YAML would require. An empty file counts as YAML only if it has a YAML extension.
 */
export function isLineFormat(text: string, file = 'users.yml'): boolean {
  const first = /^[ \t]*([^#\s].*)$/m.exec(text)?.[1] ?? ''
  if (first === '') return !/\.ya?ml$/i.test(file)
  if (/^[^:]+:\$/.test(first)) return true
  return !/^([{[%]|---|["']?(users|anonymous|acl)["']?\s*:)/.test(first) && /^[^:]+:(\S|\s+\$)/.test(first)
}

function rejectMosquittoAcl(text: string, file: string): void {
  const line = text.split('\n').findIndex((each) => /^(user|topic|pattern)[ \t]+[^\s:]/.test(each))
  if (line < 0) return
  throw invalid(file, line + 1, 'this is a mosquitto ACL file, not a users file; set plugins.authFile.acl to its path')
}

function parseLines(text: string, file: string, readName: UserNameReader): UsersFile {
  const users = new Map<string, FileUser>()
  for (const [index, line] of text.split(/\r?\n/).entries()) {
    if (/^\s*(#|$)/.test(line)) continue
    const colon = line.indexOf(':')
    const fail = (problem: string) => invalid(file, index + 1, problem)
    if (colon < 1) throw fail('expected "user:hash" or "tenant/user:hash"')
    if (line.includes('\uFFFD')) throw fail('the text is not valid UTF-8; save the file as UTF-8')
    // As in mosquitto, white space around a user name is not part of it.
    const { tenant, user } = readName(line.slice(0, colon).trim())
    addUser(users, { tenant, name: user, hash: line.slice(colon + 1).trim(), superuser: false }, fail)
  }
  return { users, anonymous: false, acl: null, ...(text.trim() === '' && { isBlank: true }) }
}

function readUsers(reader: Reader, readName: UserNameReader): Map<string, FileUser> {
  const users = new Map<string, FileUser>()
  for (let i = 0; i < reader.list(['users']).length; i++) {
    const path = ['users', i]
    const given = reader.fields(path, ['name', 'tenant', 'password', 'superuser', 'limits'])
    const name = reader.text([...path, 'name'])
    const { tenant, user } = nameOf(
      name,
      given.tenant === undefined ? null : reader.text([...path, 'tenant']),
      readName,
    )
    const hash = given.password === undefined ? null : reader.text([...path, 'password'])
    const superuser = given.superuser === undefined ? false : reader.flag([...path, 'superuser'])
    const at = [...path, 'limits']
    const givenLimits = given.limits ? reader.fields(at, USER_LIMIT_NAMES) : null
    // Commenting out the last network must not open all of them.
    if (givenLimits?.networks === null)
      throw reader.error(at, 'limit "networks" is empty: list a network, or remove the key')
    const limits = parseUserLimits(givenLimits ?? given.limits, (problem) => reader.error(at, problem))
    addUser(users, { tenant, name: user, hash, superuser, limits }, (problem) => reader.error(path, problem))
  }
  return users
}

function addUser(
  users: Map<string, FileUser>,
  user: { tenant: string; name: string; hash: string | null; superuser: boolean; limits?: UserLimits | undefined },
  fail: (problem: string) => BrokerError,
): void {
  const { tenant, name, hash, superuser, limits } = user
  if (!isTenantName(tenant)) {
    throw fail(`${quote(tenant)} is not a valid tenant name: expected up to 64 letters, digits and _ . : @ -`)
  }
  if (name === '' || /\p{Cc}/u.test(name)) throw fail(`${quote(name)} is not a valid user name`)
  const key = userKey(tenant, name)
  if (users.has(key)) throw fail(`duplicate user ${quote(name)} in tenant ${quote(tenant)}`)
  const password = hash === null ? null : parseStoredPassword(hash)
  if (hash !== null && password === null) {
    // Do not quote the invalid hash in the error, because it may be a plaintext password.
    throw fail(`the password of user ${quote(name)} is not a supported hash; create one with "flockmq passwd"`)
  }
  users.set(key, { tenant, name, password, superuser, ...(limits && { limits }) })
}

function readAcl(reader: Reader): Acl {
  const given = reader.fields(['acl'], ['default', 'rules', 'partialSubscriptions'])
  const byDefault = given.default === undefined ? 'deny' : reader.choice(['acl', 'default'], ['allow', 'deny'])
  const rules: AclRule[] = []
  if (given.rules !== undefined) {
    for (let i = 0; i < reader.list(['acl', 'rules']).length; i++) rules.push(readRule(reader, ['acl', 'rules', i]))
  }
  if (given.partialSubscriptions === undefined) return { byDefault, rules }
  return {
    byDefault,
    rules,
    partialSubscriptions: reader.choice(['acl', 'partialSubscriptions'], ['refuse', 'filter']),
  }
}

function readRule(reader: Reader, path: Path): AclRule {
  const given = reader.fields(path, ['allow', 'deny', 'user', 'tenant', 'client', 'topics'])
  const effect = given.allow !== undefined ? 'allow' : 'deny'
  if ((given.allow === undefined) === (given.deny === undefined)) {
    throw reader.error(path, 'expected either "allow:" or "deny:" with publish, subscribe or both')
  }
  const patterns = (name: 'user' | 'tenant' | 'client') =>
    given[name] === undefined ? null : reader.texts([...path, name])
  const topics = reader.texts([...path, 'topics']).map((text) => {
    const topic = TopicTemplate.parse(text)
    if (typeof topic === 'string') throw reader.error([...path, 'topics'], `topic pattern ${quote(text)} ${topic}`)
    return topic
  })
  if (topics.length === 0) throw reader.error([...path, 'topics'], 'expected at least one topic pattern')
  return {
    effect,
    action: reader.choice([...path, effect], ['publish', 'subscribe', 'both']),
    users: patterns('user'),
    tenants: patterns('tenant'),
    clients: patterns('client'),
    topics,
  }
}

type Path = readonly (string | number)[]

/** Reads values from a YAML document by their key path. Every error names the line. */
class Reader {
  readonly #file: string
  readonly #lineAt: (offset: number) => number
  readonly #document: Document
  readonly #root: unknown

  constructor(text: string, file: string) {
    this.#file = file
    if (isEmqxAcl(text)) throw invalid(file, 1, EMQX_ACL)
    const { document, problems, lineAt } = parseYaml(text, NO_NUMBERS)
    this.#document = document
    this.#lineAt = lineAt
    if (problems[0]) throw invalid(file, problems[0].line, problems[0].message)
    try {
      // Limit alias expansion, which could blow a small file up to a huge size.
      this.#root = this.#document.toJS({ maxAliasCount: 100 })
    } catch (cause) {
      throw invalid(file, 1, errorMessage(cause))
    }
  }

  /** Returns the fields of the mapping at `path`. Throws on a field that is not in `names`. */
  fields<Name extends string>(path: Path, names: readonly Name[]): { readonly [Key in Name]?: unknown } {
    const value = this.#at(path)
    if (!isMapping(value)) {
      const empty = value === null && path.length === 0 ? ', but the file is empty' : ''
      throw this.error(path, `expected a mapping with ${names.join(', ')}${empty}`)
    }
    for (const name of Object.keys(value)) {
      if (!(names as readonly string[]).includes(name)) {
        throw this.error([...path, name], `unknown key ${quote(withoutValue(name))}; expected ${names.join(', ')}`)
      }
    }
    return value as { readonly [Key in Name]?: unknown }
  }

  list(path: Path): readonly unknown[] {
    const value = this.#at(path)
    if (!Array.isArray(value)) throw this.error(path, `expected a list at "${path.join('.')}"`)
    return value
  }

  /** Returns the string at `path` in the YAML document. An unquoted number is read as a string. */
  text(path: Path): string {
    const value = this.#at(path)
    if (typeof value === 'string' && /\$\{\w+\}/.test(value)) {
      // Reject `${...}`, which is not expanded in this file: a deny rule that contains it would silently match nothing.
      throw this.error(path, `\${...} is not expanded in this file; topic patterns take %c, %u and %t`)
    }
    if (typeof value === 'string') return value
    if (value === null) throw this.error(path, `the value of "${path.join('.')}" is empty`)
    throw this.error(path, `expected a string at "${path.join('.')}"; put the value in quotes`)
  }

  /** Returns a list of strings. A single string counts as a list of one. */
  texts(path: Path): string[] {
    const value = this.#at(path)
    if (!Array.isArray(value)) return [this.text(path)]
    return value.map((_, index) => this.text([...path, index]))
  }

  /**
   * Returns the boolean at `path` in the YAML document.
   * @param words two more words to accept, the first for false and the second for true
   */
  flag(path: Path, words?: readonly [no: string, yes: string]): boolean {
    const value = readBoolean(this.#at(path))
    if (value !== undefined) return value
    if (words !== undefined) return this.choice(path, words) === words[1]
    throw this.error(path, `expected true or false at "${path.join('.')}"`)
  }

  choice<Choice extends string>(path: Path, choices: readonly Choice[]): Choice {
    const value = this.#at(path)
    const choice = findChoice(choices, value)
    if (choice === undefined) throw this.error(path, `expected ${choices.join(' or ')} at "${path.join('.')}"`)
    return choice
  }

  error(path: Path, problem: string): BrokerError {
    return invalid(this.#file, this.#lineOf(path), problem)
  }

  #at(path: Path): unknown {
    let value = this.#root
    for (const key of path) {
      if (typeof value !== 'object' || value === null) return undefined
      value = (value as Record<string | number, unknown>)[key]
    }
    return value
  }

  /** Returns the line number of the YAML node at `path`, or of its nearest ancestor. */
  #lineOf(path: Path): number {
    for (let length = path.length; length > 0; length--) {
      const parent = this.#document.getIn(path.slice(0, length - 1), true)
      const key = path[length - 1]
      const pair = yaml().isMap(parent) ? parent.items.find((item) => String(item.key) === String(key)) : undefined
      const node = (pair?.key ?? this.#document.getIn(path.slice(0, length), true)) as { range?: number[] } | undefined
      if (node?.range?.[0] !== undefined) return this.#lineAt(node.range[0])
    }
    return 1
  }
}

function invalid(file: string, line: number, problem: string): BrokerError {
  return new BrokerError('CONFIG_INVALID', `Cannot read "${file}", line ${line}: ${problem}`)
}

function quote(text: string): string {
  return JSON.stringify(text)
}
