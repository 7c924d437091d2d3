import { BrokerError } from '../../base/errors.ts'
import { RECORD_LIMITS, type RecordWrite, type StoredRecord } from '../../kv/records/index.ts'
import { API_ROLES, type ApiRole } from '../../rpc/access/api-access.ts'
import {
  CAPPED_LIMITS,
  type CappedLimit,
  parseUserLimits,
  type UserLimits,
  type UserLimitsInput,
} from '../../tenant/user-limits.ts'
import { TopicTemplate } from '../acl-template.ts'
import { validateTenant } from '../identity.ts'
import { parseStoredPassword } from '../password.ts'

/**
 * The stored form of users, roles and API tokens. Each is one record, whose key is its tenant and name, and whose value
 * is a JSON object with the other fields.
 *
 * Each `encode` function validates its input and throws INVALID_ARGUMENT if it is invalid. It returns a write to pass
 * to `RecordStore.write`.
 */

/** The role that applies to users without an assigned role. It allows nothing until the tenant defines it. */
export const DEFAULT_ROLE = 'default'

/** Returns the roles that apply to a user. */
export function rolesOf({ roles }: { roles: readonly string[] }): readonly string[] {
  return roles.length === 0 ? [DEFAULT_ROLE] : roles
}

export const USER_LIMITS = {
  /** Maximum UTF-8 length of the name of a user, role or token, and of a user's client id. */
  nameBytesMax: 256,
  passwordCharsMax: 1_024,
  rolesMax: 32,
  /** Maximum topic patterns in all rules of one role. */
  topicsMax: 1_000,
} as const

/** What users and roles store about their limits. */
export interface Limited {
  /** Each limit comes from the user, or else from the first of its roles that has it (since 0.4.0). */
  limits?: UserLimits
  /** The limits that a tenant's token has set, which cannot exceed its settings (since 0.5.0). */
  cappedLimits?: CappedLimit[]
}

export interface User extends Limited {
  tenant: string
  name: string
  /** A hash that `parseStoredPassword` accepts, or null if the user can log in only with a certificate. */
  passwordHash: string | null
  /**
   * The names of roles in the user's tenant. Their rules are checked in this order, and the first match wins. What no
   * rule allows is denied. An empty list stands for {@link DEFAULT_ROLE}. A role that does not exist grants nothing.
   */
  roles: string[]
  disabled: boolean
  /** The only client id that the user may connect with, or null for any. */
  clientId: string | null
  /** When the user was created, as Unix time in ms. */
  createdMs: number
}

export interface RoleRule {
  effect: 'allow' | 'deny'
  action: 'publish' | 'subscribe' | 'both'
  /** Topic filters, in which `%u` stands for the user, `%c` for the client id and `%t` for the tenant. */
  topics: string[]
}

export interface Role extends Limited {
  tenant: string
  name: string
  rules: RoleRule[]
  /** True for a default role that has kept the full access of releases up to 0.8.0. Its rules are then ignored. */
  initial?: boolean
}

export interface Token {
  /** The tenant that the token is restricted to, or null for a cluster-wide token, which is stored under tenant ''. */
  tenant: string | null
  name: string
  role: ApiRole
  /** The SHA-256 digest of the API token's secret, in lower-case hexadecimal. */
  secretHash: string
  /** When the token was created, as Unix time in ms. */
  createdMs: number
  /** Unix time in ms, or null if the token does not expire. */
  expiresMs: number | null
}

/** A user or role whose limits have not been validated yet. */
export type Unchecked<Subject> = Omit<Subject, 'limits'> & { limits?: UserLimitsInput | null | undefined }
type RecordContent = Pick<StoredRecord, 'tenant' | 'name' | 'value'>
type RecordPut = RecordWrite & { value: Uint8Array }

export function encodeUser({
  tenant,
  name,
  passwordHash,
  roles,
  disabled,
  clientId,
  createdMs,
  ...limited
}: Unchecked<User>): RecordPut {
  validateTenant(tenant)
  validateName('user name', name)
  const subject = `user ${JSON.stringify(name)}`
  if (passwordHash !== null && (typeof passwordHash !== 'string' || parseStoredPassword(passwordHash) === null)) {
    // Do not quote the invalid password hash in the error, because the caller may have passed a plaintext password.
    throw invalid(subject, 'the password hash has an unsupported format or exceeds the cost limits')
  }
  if (!Array.isArray(roles) || roles.length > USER_LIMITS.rolesMax) {
    throw invalid(subject, `expected a list of at most ${USER_LIMITS.rolesMax} roles`)
  }
  for (const role of roles) validateName('role name', role)
  if (typeof disabled !== 'boolean') throw invalid(subject, '"disabled" must be true or false')
  if (clientId !== null) validateName('client id', clientId)
  validateTime(subject, createdMs)
  return {
    table: 'users',
    tenant,
    name,
    value: toJson(subject, { passwordHash, roles, disabled, clientId, createdMs, ...validateLimits(subject, limited) }),
  }
}

export function decodeUser(record: RecordContent): User {
  const { passwordHash, roles, disabled, clientId, createdMs, limits, cappedLimits } = fromJson<User>(record)
  return {
    tenant: record.tenant,
    name: record.name,
    passwordHash,
    roles,
    disabled,
    clientId,
    createdMs,
    ...(limits && { limits }),
    ...(cappedLimits && { cappedLimits }),
  }
}

export function encodeRole({ tenant, name, rules, initial, ...limited }: Unchecked<Role>): RecordPut {
  validateTenant(tenant)
  validateName('role name', name)
  const subject = `role ${JSON.stringify(name)}`
  if (!Array.isArray(rules)) throw invalid(subject, 'expected a list of ACL entries')
  const checked = rules.map((rule, index) => validateRule(`ACL entry ${index + 1} of ${subject}`, rule))
  const topics = checked.reduce((sum, rule) => sum + rule.topics.length, 0)
  if (topics > USER_LIMITS.topicsMax) {
    throw invalid(subject, `it has ${topics} topic patterns, more than ${USER_LIMITS.topicsMax}`)
  }
  const value = toJson(subject, {
    rules: checked,
    ...validateLimits(subject, limited),
    initial: (initial === true && name === DEFAULT_ROLE) || undefined,
  })
  return { table: 'roles', tenant, name, value }
}

export function decodeRole(record: RecordContent): Role {
  const { rules, limits, cappedLimits, initial } = fromJson<Role>(record)
  return {
    tenant: record.tenant,
    name: record.name,
    rules,
    ...(limits && { limits }),
    ...(cappedLimits && { cappedLimits }),
    ...(initial && { initial }),
  }
}

export function encodeToken({ tenant, name, role, secretHash, createdMs, expiresMs }: Token): RecordPut {
  if (tenant !== null) validateTenant(tenant)
  validateName('token name', name)
  const subject = `token ${JSON.stringify(name)}`
  if (!API_ROLES.includes(role)) throw invalid(subject, `the API role must be one of ${API_ROLES.join(', ')}`)
  if (typeof secretHash !== 'string' || !/^[0-9a-f]{64}$/.test(secretHash)) {
    throw invalid(subject, 'the hash of the secret is not a SHA-256 digest')
  }
  validateTime(subject, createdMs)
  if (expiresMs !== null) validateTime(subject, expiresMs)
  const value = toJson(subject, { role, secretHash, createdMs, expiresMs })
  return { table: 'tokens', tenant: tenant ?? '', name, value }
}

export function decodeToken(record: RecordContent): Token {
  const { role, secretHash, createdMs, expiresMs } = fromJson<Token>(record)
  return { tenant: record.tenant || null, name: record.name, role, secretHash, createdMs, expiresMs }
}

export function isRecordName(name: string): boolean {
  const isText = typeof name === 'string' && name !== '' && !/[\p{Cc}\p{Cs}]/u.test(name)
  return isText && Buffer.byteLength(name) <= USER_LIMITS.nameBytesMax
}

/** Throws INVALID_ARGUMENT unless `name` can name a user, a role or a token. `what` says which, for the message. */
export function validateName(what: string, name: string): void {
  const { nameBytesMax } = USER_LIMITS
  if (isRecordName(name)) return
  const quoted = typeof name === 'string' ? ` ${JSON.stringify(name.slice(0, 100))}` : ''
  throw invalid(`${what}${quoted}`, `expected 1 to ${nameBytesMax} bytes of text without control characters`)
}

function validateLimits(subject: string, { limits: given, cappedLimits = [] }: Unchecked<Limited>): Limited {
  const limits = parseUserLimits(given, (problem) => invalid(subject, problem))
  if (limits === undefined) return {}
  if (!Array.isArray(cappedLimits)) throw invalid(subject, '"cappedLimits" must be a list')
  const capped = CAPPED_LIMITS.filter((name) => name in limits && cappedLimits.includes(name))
  return capped.length === 0 ? { limits } : { limits, cappedLimits: capped }
}

function validateRule(subject: string, rule: RoleRule): RoleRule {
  if (rule?.effect !== 'allow' && rule?.effect !== 'deny') throw invalid(subject, 'the effect must be allow or deny')
  const { effect, action, topics } = rule
  if (!['publish', 'subscribe', 'both'].includes(action)) {
    throw invalid(subject, 'the action must be publish, subscribe or both')
  }
  if (!Array.isArray(topics) || topics.length === 0) throw invalid(subject, 'expected at least one topic pattern')
  for (const text of topics) {
    if (typeof text !== 'string') throw invalid(subject, 'a topic pattern must be a string')
    const topic = TopicTemplate.parse(text)
    if (typeof topic === 'string')
      throw invalid(subject, `topic pattern ${JSON.stringify(text.slice(0, 100))} ${topic}`)
  }
  return { effect, action, topics }
}

function validateTime(subject: string, timeMs: number): void {
  if (!Number.isSafeInteger(timeMs) || timeMs < 0 || Number.isNaN(new Date(timeMs).getTime())) {
    throw invalid(subject, 'a time must be a whole number of ms since 1970')
  }
}

function toJson(subject: string, fields: object): Uint8Array {
  const value = Buffer.from(JSON.stringify(fields))
  if (value.length <= RECORD_LIMITS.valueBytesMax) return value
  throw invalid(subject, `it takes ${value.length} bytes, more than ${RECORD_LIMITS.valueBytesMax}`)
}

const UTF8 = new TextDecoder()

/**
 * Parses the JSON of a stored user, role or token, without validating its fields. To validate a record from another
 * source, pass the result to the matching `encode` function.
 */
function fromJson<Fields>({ name, value }: RecordContent): Fields {
  try {
    const fields: unknown = JSON.parse(UTF8.decode(value))
    if (typeof fields === 'object' && fields !== null) return fields as Fields
  } catch {
    // Omit the JSON parser's error message. It quotes the stored record, which may contain a password hash.
  }
  throw new BrokerError(
    'STORAGE_FAILED',
    `Cannot read the stored user, role or token ${JSON.stringify(name)}: it is not a JSON object`,
  )
}

function invalid(subject: string, problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Invalid ${subject}: ${problem}`)
}
