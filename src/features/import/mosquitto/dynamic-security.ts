import { TopicTemplate } from '../../../auth/acl-template.ts'
import { DEFAULT_ROLE, encodeRole, encodeUser, USER_LIMITS, type User } from '../../../auth/builtin/records.ts'
import { BrokerError } from '../../../base/errors.ts'
import { jsonSizeProblem } from '../../../base/io/heap-limits.ts'
import { isMapping } from '../../../base/options/mapping.ts'
import { DEFAULT_TENANT } from '../../../domain/ids.ts'
import { hasWildcard } from '../../../domain/topic.ts'
import { type Conversion, invalidSource, type Subject, uniqueName } from '../conversion.ts'
import { type DefaultAccess, type Grants, isPlaceholder, toRules } from './dynamic-security-rules.ts'

/**
 * Maximum units of work for converting one mosquitto file, to bound its time and memory. Examining one ACL rule costs
 * one unit, and so does comparing two rules.
 */
const WORK_MAX = 5_000_000
/**
 * Maps each mosquitto ACL type to the kind of access that it controls: send, receive or subscribe. The order of the
 * entries follows mosquitto, which checks a role's literal subscription rules before its pattern rules.
 */
const ACL_TYPES = new Map<string, keyof Grants>([
  ['publishclientsend', 'send'],
  ['publishclientreceive', 'receive'],
  ['subscribeliteral', 'subscribe'],
  ['subscribepattern', 'subscribe'],
])

interface FieldTypes {
  string: string
  number: number
  boolean: boolean
  object: object
}

/** A JSON object whose fields are type-checked as they are read. */
class Entry implements Subject {
  readonly where: string
  readonly name: string
  readonly #fields: Record<string, unknown>

  constructor(where: string, name: string, value: unknown) {
    this.where = where
    this.name = name
    if (!isMapping(value)) throw invalidSource(this, 'expected a JSON object')
    this.#fields = value as Record<string, unknown>
  }

  optional<Type extends keyof FieldTypes>(key: string, type: Type): FieldTypes[Type] | undefined {
    const value = this.#fields[key] ?? undefined
    if (value === undefined || typeof value === type) return value as FieldTypes[Type] | undefined
    throw invalidSource(this, `"${key}" must be of type ${type}`)
  }

  text(key: string): string {
    const value = this.optional(key, 'string')
    if (value === undefined) throw invalidSource(this, `"${key}" is missing`)
    return value
  }

  list(key: string): Entry[] {
    const value = this.#fields[key] ?? []
    if (!Array.isArray(value)) throw invalidSource(this, `"${key}" must be a list`)
    return value.map((item, index) => new Entry(this.where, `${this.name}.${key}[${index}]`, item))
  }

  /**
   * Returns the entries of the JSON list `key` as a map, keyed by each entry's field `nameKey`. Throws if two entries
   * have the same name.
   */
  index(key: string, nameKey: string): Map<string, Entry> {
    const entries = new Map<string, Entry>()
    for (const entry of this.list(key)) {
      if (entries.has(entry.text(nameKey))) throw invalidSource(entry, `an earlier entry has the same ${nameKey}`)
      entries.set(entry.text(nameKey), entry)
    }
    return entries
  }
}

/**
 * A reference to a role or group in mosquitto's dynamic-security file, with its priority. Clients refer to roles and
 * groups, and groups refer to roles.
 */
interface Link {
  name: string
  priority: number
}

/**
 * Converts the JSON file of mosquitto's dynamic-security plugin to users and roles. FlockMQ has no user groups, so each
 * user gets the roles of its groups directly.
 */
export function convertDynamicSecurity(file: string, text: string, conversion: Conversion): void {
  const root = new Entry(file, '$', parseJson(file, text))
  const roles = new RoleConverter(root, conversion)
  const rolesOfGroup = new Map<string, string[]>()
  const groupsOfUser = new Map<string, Link[]>()
  for (const [name, group] of root.index('groups', 'groupname')) {
    rolesOfGroup.set(name, rolesOf(group))
    for (const { name: user, priority } of linksOf(group, 'clients', 'username')) {
      groupsOfUser.getOrInsert(user, []).push({ name, priority })
    }
  }
  const createdMs = Date.now()
  for (const [name, client] of root.index('clients', 'username')) {
    const subject = { where: file, name: `user ${name}` }
    const inherited = inOrder(groupsOfUser.get(name) ?? []).map((group) => rolesOfGroup.get(group)!)
    const user: User = {
      tenant: DEFAULT_TENANT,
      name,
      passwordHash: hashOf(client),
      roles: roles.assign([rolesOf(client), ...inherited]),
      disabled: client.optional('disabled', 'boolean') ?? false,
      clientId: client.optional('clientid', 'string') || null,
      createdMs,
    }
    const problem = problemOf(() => encodeUser(user))
    if (problem === null) conversion.users.push(user)
    else conversion.note('unconverted', subject, problem)
  }
}

function parseJson(file: string, text: string): unknown {
  const problem = jsonSizeProblem(text)
  if (problem !== null) throw invalidSource({ where: file, name: 'dynamic security' }, problem)
  try {
    return JSON.parse(text)
  } catch (error) {
    // The JSON parser's error message may quote the file, including a password hash. So report only the position of the
    // error or the one unexpected character.
    const { message } = error as Error
    const position = /at position (\d+)/.exec(message)?.[1]
    const cause = /^Unexpected (token '.'|end of JSON input)/.exec(message)?.[0]
    const line = position === undefined ? '' : `:${text.slice(0, Number(position)).split('\n').length}`
    throw invalidSource(
      { where: file + line, name: 'dynamic security' },
      `the file is not valid JSON${cause ? `: ${cause}` : ''}`,
    )
  }
}

function linksOf(entry: Entry, key: string, nameKey: string): Link[] {
  return entry
    .list(key)
    .map((link) => ({ name: link.text(nameKey), priority: link.optional('priority', 'number') ?? -1 }))
}

function rolesOf(entry: Entry): string[] {
  return inOrder(linksOf(entry, 'roles', 'rolename'))
}

/** mosquitto's order of roles and groups: the highest priority first, and then by the bytes of the name. */
function inOrder(links: readonly Link[]): string[] {
  return links
    .toSorted((a, b) => b.priority - a.priority || Buffer.compare(Buffer.from(a.name), Buffer.from(b.name)))
    .map(({ name }) => name)
}

function hashOf(client: Entry): string | null {
  const hash = client.optional('password', 'string')
  if (hash === undefined) return client.optional('encoded_password', 'string') ?? null
  return `$7$${client.optional('iterations', 'number')}$${client.text('salt')}$${hash}`
}

function problemOf(validate: () => unknown): string | null {
  try {
    validate()
    return null
  } catch (error) {
    if (error instanceof BrokerError) return error.message
    throw error
  }
}

/**
 * Converts mosquitto roles to FlockMQ roles, one for one. If a user has several roles whose ACLs affect each other, it
 * also creates one role that combines them.
 */
class RoleConverter {
  readonly #file: string
  readonly #conversion: Conversion
  readonly #defaults: DefaultAccess
  readonly #grants = new Map<string, Grants>()
  /** Maps each list of mosquitto role names, encoded as JSON, to the name of the FlockMQ role created for that list. */
  readonly #created = new Map<string, string>()
  /**
   * The mosquitto roles whose effect does not depend on a user's other roles. They are imported one to one for a user
   * that has only such roles. Any other user gets a single merged FlockMQ role.
   */
  readonly #independent = new Set<string>()
  readonly #names = new Set([DEFAULT_ROLE])
  readonly #missing = new Set<string>()
  #work = 0

  constructor(root: Entry, conversion: Conversion) {
    this.#file = root.where
    this.#conversion = conversion
    const access = new Entry(root.where, 'defaultACLAccess', root.optional('defaultACLAccess', 'object') ?? {})
    const allows = (key: string) => access.optional(key, 'boolean') ?? false
    const defaults = {
      send: allows('publishClientSend'),
      subscribe: allows('subscribe'),
      receive: allows('publishClientReceive'),
    }
    this.#defaults = defaults
    if (!allows('unsubscribe')) conversion.note('permissive', access, 'clients may always unsubscribe')
    // A user without roles gets the default role, which may have kept full access in an upgraded cluster.
    conversion.roles.push({ tenant: DEFAULT_TENANT, name: DEFAULT_ROLE, rules: [] })
    for (const [name, role] of root.index('roles', 'rolename')) {
      const grants = readGrants(role, { where: root.where, name: `role ${name}` }, conversion)
      this.#grants.set(name, grants)
      const receivesAll = defaults.receive && grants.receive.every(({ allow }) => allow)
      if (this.#create([name]).complete && receivesAll && !defaults.send && !defaults.subscribe)
        this.#independent.add(name)
    }
  }

  /**
   * Returns the FlockMQ roles for a mosquitto user. `lists` holds the user's own mosquitto roles and the roles of each
   * group that the user is in.
   */
  assign(lists: readonly string[][]): string[] {
    this.#spend(lists.reduce((sum, list) => sum + list.length, 0))
    const named = [...new Set(lists.flat())]
    for (const name of named.filter((each) => !this.#grants.has(each) && !this.#missing.has(each))) {
      this.#missing.add(name)
      const subject = { where: this.#file, name: `role ${name}` }
      this.#conversion.note('unconverted', subject, 'it is assigned but not defined, so mosquitto ignores it too')
    }
    const names = named.filter((name) => this.#grants.has(name))
    const isSeparable = names.length <= USER_LIMITS.rolesMax && names.every((name) => this.#independent.has(name))
    const parts = isSeparable && names.length > 0 ? names.map((name) => [name]) : [names]
    return parts.map((part) => this.#created.get(JSON.stringify(part)) ?? this.#create(part).name)
  }

  #create(names: readonly string[]): { name: string; complete: boolean } {
    const all = (list: keyof Grants) => names.flatMap((name) => this.#grants.get(name)![list])
    const grants = { send: all('send'), subscribe: all('subscribe'), receive: all('receive') }
    this.#spend(grants.send.length + (grants.subscribe.length + 2) * (grants.receive.length + 1))
    const wanted = [...names.join('+').replaceAll(/[\p{Cc}\p{Cs}]/gu, '-')].slice(0, 60).join('') || 'no-roles'
    const name = uniqueName(this.#names.has(wanted) ? `${wanted}-${this.#names.size}` : wanted, this.#names)
    const role = { tenant: DEFAULT_TENANT, name, rules: toRules(grants, this.#defaults) }
    const subject = { where: this.#file, name: `role ${name}` }
    const problem = problemOf(() => encodeRole(role))
    if (problem !== null) this.#conversion.note('unconverted', subject, `it grants nothing: ${problem}`)
    else if (names.length > 1)
      this.#conversion.note('changed', subject, 'this role merges several mosquitto roles whose ACLs affect each other')
    else if (names.length === 1 && name !== names[0]) this.#conversion.note('changed', subject, 'the role is renamed')
    this.#conversion.roles.push(problem === null ? role : { ...role, rules: [] })
    this.#created.set(JSON.stringify(names), name)
    return { name, complete: problem === null }
  }

  #spend(work: number): void {
    if ((this.#work += work) <= WORK_MAX) return
    throw invalidSource(
      { where: this.#file, name: 'roles' },
      `combining the roles produces more than ${WORK_MAX} ACL entries`,
    )
  }
}

function readGrants(role: Entry, subject: Subject, conversion: Conversion): Grants {
  const grants: Grants = { send: [], subscribe: [], receive: [] }
  // mosquitto substitutes %u and %c in ACL topics only from version 2.1 on. The field `allowwildcardsubs` shows whether
  // the file comes from such a version, because those write it for every role.
  const wildcards = role.optional('allowwildcardsubs', 'boolean')
  if (wildcards === false)
    conversion.note(
      'permissive',
      subject,
      "wildcard subscriptions are now allowed wherever the role's ACL entries grant access",
    )
  const acls = role.list('acls').map((acl) => ({
    type: acl.text('acltype').toLowerCase(),
    topic: acl.text('topic'),
    allow: acl.optional('allow', 'boolean') ?? false,
    priority: acl.optional('priority', 'number') ?? 0,
  }))
  const literal = ({ type }: { type: string }) => Number(type === 'subscribeliteral')
  let hasControl = false
  for (const { type, topic, allow } of acls.sort((a, b) => literal(b) - literal(a) || b.priority - a.priority)) {
    const list = ACL_TYPES.get(type)
    const toLevel = (level: string) =>
      wildcards !== undefined && isPlaceholder(level) ? level : level.replaceAll('%', '%%')
    const pattern = topic.split('/').map(toLevel).join('/')
    const template = TopicTemplate.parse(pattern)
    const skip = (reason: string) => {
      const acl = `the ACL for ${JSON.stringify(topic.slice(0, 100))}`
      conversion.note(allow ? 'unconverted' : 'permissive', subject, `${acl} is left out: ${reason}`)
    }
    if (topic.startsWith('$CONTROL')) hasControl ||= allow
    else if (type === 'unsubscribeliteral' || type === 'unsubscribepattern') {
      if (!allow) skip('clients may always unsubscribe')
    } else if (list === undefined) skip('its acltype is unknown')
    else if (typeof template === 'string') skip(`it ${template}`)
    else if (type === 'subscribeliteral' && !allow && hasWildcard(topic))
      skip('FlockMQ can deny the topics that a wildcard filter matches, but not just the filter itself')
    else grants[list].push({ allow, pattern })
  }
  if (hasControl)
    conversion.note('unconverted', subject, 'there are no $CONTROL topics; use `flockmq users` and `flockmq roles`')
  return grants
}
