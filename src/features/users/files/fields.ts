import { DIGEST_BYTES, hexPbkdf2Hash, saltedDigestHash } from '../../../auth/password-formats.ts'
import { BrokerError } from '../../../base/errors.ts'
import { isMapping } from '../../../base/options/mapping.ts'
import { jsonOrNull } from '../../../base/text/json.ts'
import { splitLimitPairs, USER_LIMIT_NAMES, type UserLimitsInput } from '../../../tenant/user-limits.ts'
import type { UserInput } from '../user-input.ts'
import { PBKDF2_FORM, PBKDF2_PATTERN, type SaltPosition } from './formats.ts'

/** A user in a file. `tenant` is set only if the file names one. */
export interface FileUser extends UserInput {
  tenant?: string
}

/** The algorithm of the hexadecimal hashes in a file from EMQX. */
export interface HashOptions {
  /** The hashes are SHA-256 or SHA-512, with the salt in this position. */
  saltPosition?: SaltPosition | undefined
  /** The hashes are PBKDF2 with these parameters, such as `sha256:4096`. */
  pbkdf2?: string | undefined
}

export interface HashContext extends HashOptions {
  /** The number of a comment or title line above the users that names PBKDF2 as their algorithm. */
  pbkdf2Line?: number | undefined
}

/** The accepted names of each CSV column or JSON field, in lower case and without punctuation. */
const NAMES = {
  name: ['name', 'user', 'username', 'userid', 'login'],
  tenant: ['tenant'],
  password: ['password'],
  passwordHash: ['passwordhash', 'hash'],
  salt: ['salt'],
  // These four describe a hexadecimal hash. They are checked against the options, so that the hash is not misread.
  algorithm: ['algorithm', 'hashalgorithm', 'passwordhashalgorithm', 'hashtype'],
  macFun: ['macfun'],
  iterations: ['iterations'],
  dkLength: ['dklength'],
  roles: ['roles', 'role'],
  disabled: ['disabled'],
  clientId: ['clientid'],
  limits: ['limits'],
  /**
   * EMQX's flag that exempts a user from its ACL. The flag is accepted but ignored, because FlockMQ grants access only
   * through roles.
   */
  ignored: ['issuperuser'],
}
export type Field = keyof typeof NAMES
export type Fields = Partial<Record<Field, unknown>>

const FIELDS = new Map(Object.entries(NAMES).flatMap(([field, names]) => names.map((name) => [name, field as Field])))
/** The names of algorithms other than PBKDF2. */
const OTHER_ALGORITHM = /^(?:md5|sha\d{0,3}|plain|bcrypt)$/
const LIMIT_NAME = new RegExp(String.raw`\b(?:${USER_LIMIT_NAMES.join('|')})(?:\s*=|"\s*:)`)
const BOOLEANS = new Map([
  ...['true', 'yes', 'y', '1'].map((word) => [word, true] as const),
  ...['false', 'no', 'n', '0', ''].map((word) => [word, false] as const),
])

export function fieldOf(title: string): Field | undefined {
  return FIELDS.get(title.toLowerCase().replaceAll(/[\s_-]/g, ''))
}

/**
 * Maps the column titles or JSON keys of a user file to user fields. An unknown title is an error, because a
 * misspelled `roles` column would leave users with the default role. `ignoreUnknown` turns this check off.
 */
export function fieldsOf(titles: readonly string[], what: 'column' | 'field', ignoreUnknown = false): Field[] {
  const fields = titles.map((title) => {
    const field = fieldOf(title) ?? (ignoreUnknown ? 'ignored' : undefined)
    const known = 'name, password, password_hash, salt, roles, disabled, client_id, limits and tenant'
    const advice = `the ${what}s are ${known}; skip others with --ignore-unknown`
    return field ?? refuse(`unknown ${what} ${JSON.stringify(title.slice(0, 40))}: ${advice}`)
  })
  const repeated = fields.find((field, index) => field !== 'ignored' && fields.indexOf(field) !== index)
  if (repeated !== undefined) refuse(`more than one ${what} gives "${repeated}"`)
  return fields
}

/** Converts a CSV row or JSON object from a user file to a user. The caller validates the result. */
export function toUser(fields: Fields, options: HashContext & { ignoreUnknown?: boolean | undefined }): FileUser {
  const { name, tenant, password, passwordHash, roles, disabled, clientId, limits } = fields
  if (name === undefined || name === '') refuse('the user has no name')
  const user: FileUser = { name: textOf('name', name) }
  if (isGiven(tenant)) user.tenant = textOf('tenant', tenant)
  if (isGiven(password)) user.password = textOf('password', password)
  if (isGiven(passwordHash)) user.passwordHash = hashOf(textOf('password_hash', passwordHash), fields, options)
  else if (passwordHash === null) user.passwordHash = null
  const names = typeof roles === 'string' ? parseRoles(roles) : (roles as string[] | null | undefined)
  if (names != null) user.roles = names
  if (disabled !== undefined) user.disabled = booleanOf(disabled ?? false)
  if (clientId !== undefined) user.clientId = isGiven(clientId) ? textOf('client_id', clientId) : null
  if (namesLimit(limits) || (limits !== undefined && !options.ignoreUnknown)) user.limits = limitsOf(limits)
  return user
}

/** Whether a value of `limits` is meant for FlockMQ. Files of other systems have their own columns of that name. */
function namesLimit(value: unknown): boolean {
  if (typeof value === 'string') return LIMIT_NAME.test(value)
  return isMapping(value) && USER_LIMIT_NAMES.some((name) => name in value)
}

function limitsOf(value: unknown): UserLimitsInput | null {
  const isEmpty =
    value === null || /^\s*(?:\{\s*\}\s*)?$/.test(typeof value === 'string' ? value : JSON.stringify(value))
  if (isEmpty) return null
  if (!namesLimit(value))
    refuse(
      `"limits" must be NAME=VALUE pairs of ${USER_LIMIT_NAMES.join(', ')}; skip other values with --ignore-unknown`,
    )
  if (typeof value !== 'string') return value as UserLimitsInput
  const text = value.trim()
  if (!text.startsWith('{')) return splitLimitPairs(text.split(/[;|]|[,\s](?=\w+=)/), refuse)
  return jsonOrNull(text) ?? refuse('"limits" must be NAME=VALUE pairs separated by |, or a JSON object')
}

/**
 * Formats a user's roles as one CSV cell, separated by `|`. Uses a JSON array instead if a role name would be misread,
 * for example because it contains a separator, or if there is no role.
 */
export function formatRoles(roles: readonly string[]): string {
  return roles.length === 0 || roles.some((role) => /[,;|]|^[\s[]|\s$/.test(role))
    ? JSON.stringify(roles)
    : roles.join('|')
}

/** Returns null for an empty cell. It is no instruction, because the role `default` may allow more than the user's own. */
function parseRoles(text: string): string[] | null {
  if (!text.startsWith('[')) {
    const names = text.split(/[,;|]/).flatMap((role) => role.trim() || [])
    return names.length === 0 ? null : names
  }
  try {
    return JSON.parse(text)
  } catch {
    return refuse('"roles" must be names separated by |, or a JSON array')
  }
}

/** Returns what the author of a valid row may not expect. */
export function warningsOf(fields: Fields, { password, passwordHash }: FileUser, generate = false): string[] {
  if (passwordHash?.startsWith('$salted-') && passwordHash !== fields.passwordHash) {
    if (OTHER_ALGORITHM.test(describeHash(fields).name)) return []
    const algorithm = passwordHash.startsWith('$salted-sha256') ? 'SHA-256' : 'SHA-512'
    if (!isGiven(fields.salt))
      return [`the hash is read as ${algorithm} without a salt: if it has one, add the column "salt"`]
    return [
      `the hash is read as salted ${algorithm}, but a PBKDF2 hash looks the same: if EMQX's password_hash_algorithm is pbkdf2, these users cannot log in until you import with --pbkdf2 and --on-conflict update`,
    ]
  }
  if (password !== undefined) {
    // Do not describe the character, because it is part of a password.
    return /^\s|\s$|\p{Cf}/u.test(password)
      ? ['the password has white space at one end, or an invisible character']
      : []
  }
  const isBlank = passwordHash === undefined && (fields.password === '' || fields.passwordHash === '')
  return isBlank && !generate ? ['the password is empty, so a new user can log in only with a certificate'] : []
}

/**
 * Converts an imported password hash to the stored form. A bare hexadecimal hash is taken to come from EMQX, which
 * keeps the algorithm in its configuration. Any other hash already names its algorithm, and is returned unchanged.
 */
function hashOf(hash: string, fields: Fields, { saltPosition, pbkdf2, pbkdf2Line }: HashContext): string {
  if (!/^(?:[0-9a-f]{2}){16,}$/i.test(hash)) return hash
  const saltText = isGiven(fields.salt) ? textOf('salt', fields.salt) : ''
  const stated = describeHash(fields)
  if (pbkdf2 !== undefined) {
    const [, digest, iterations] = new RegExp(PBKDF2_PATTERN).exec(pbkdf2) ?? refuse(`--pbkdf2 must be ${PBKDF2_FORM}`)
    if (saltPosition !== undefined) refuse('PBKDF2 has no salt position: give --pbkdf2 or --salt-position, not both')
    if (saltText === '') refuse('a PBKDF2 hash needs its salt, in the column "salt"')
    if (OTHER_ALGORITHM.test(stated.name) && pbkdf2Evidence(stated, undefined) === null) {
      refuse("the user's algorithm is not pbkdf2: import such users from a separate file, without --pbkdf2")
    }
    const isOtherMac =
      stated.macFun !== '' && stated.macFun.replace(/^sha1$/, 'sha') !== digest!.replace(/^sha1$/, 'sha')
    if (isOtherMac || (stated.iterations > 0 && stated.iterations !== Number(iterations))) {
      refuse(`the user's mac_fun or iterations differ from --pbkdf2 ${pbkdf2}`)
    }
    return hexPbkdf2Hash(pbkdf2, saltText, hash)
  }
  const ifPbkdf2 = "for pbkdf2, give EMQX's mac_fun and iterations, as in --pbkdf2 sha256:4096"
  const evidence = pbkdf2Evidence(stated, pbkdf2Line)
  if (evidence !== null) refuse(`the hash is PBKDF2, not salted SHA, because ${evidence}; ${ifPbkdf2}`)
  const bytes = hash.length / 2
  const algorithm = bytes === DIGEST_BYTES.sha256 ? 'sha256' : 'sha512'
  if (bytes !== DIGEST_BYTES[algorithm]) {
    refuse(
      `the hash has ${bytes} bytes, so it is not SHA-256 or SHA-512, and MD5 and SHA-1 are not supported; ${ifPbkdf2}`,
    )
  }
  if (OTHER_ALGORITHM.test(stated.name) && stated.name !== algorithm) {
    refuse(`the user's algorithm is ${stated.name}, but the hash has the ${bytes} bytes of ${algorithm}; ${ifPbkdf2}`)
  }
  if (saltText !== '' && saltPosition === undefined) {
    const ifSha = 'for sha256 or sha512, give its salt_position with --salt-position prefix or suffix'
    refuse(`the hash does not name its algorithm: see EMQX's password_hash_algorithm; ${ifSha}; ${ifPbkdf2}`)
  }
  const digest = { algorithm, hexDigest: hash, salt: saltText, saltPosition: saltPosition ?? 'suffix' } as const
  return saltedDigestHash(digest) ?? refuse('the salt is too long')
}

/** What a row states about its hash. A missing value is empty or 0. */
interface HashDescription {
  name: string
  macFun: string
  iterations: number
  dkLength: number
}

/** Reads the fields that describe a hash. In JSON, `algorithm` may be EMQX's `password_hash_algorithm` object. */
function describeHash({ algorithm, macFun, iterations, dkLength }: Fields): HashDescription {
  const nested = (typeof algorithm === 'object' ? (algorithm ?? {}) : { name: algorithm }) as Record<string, unknown>
  const word = (value: unknown) =>
    typeof value === 'string' || typeof value === 'number'
      ? String(value)
          .toLowerCase()
          .replace(/hmac|[\s_-]/g, '')
          .replace(/^null$/, '')
      : ''
  return {
    name: word(nested.name),
    macFun: word(nested.mac_fun ?? macFun),
    iterations: Number(word(nested.iterations ?? iterations)) || 0,
    dkLength: Number(word(nested.dk_length ?? dkLength)) || 0,
  }
}

/** Returns what shows that a hash is PBKDF2, or null. The hash itself does not: its salt and length can be those of SHA-2. */
function pbkdf2Evidence(
  { name, macFun, iterations, dkLength }: HashDescription,
  line: number | undefined,
): string | null {
  if (name.includes('pbkdf2')) return "the user's algorithm says so"
  if (iterations > 1) return 'the user has "iterations"'
  if (OTHER_ALGORITHM.test(name)) return null
  if (macFun !== '' || dkLength > 0) return 'the user has "mac_fun" or "dk_length"'
  return line === undefined ? null : `line ${line} says so`
}

function booleanOf(value: unknown): boolean {
  const word = typeof value === 'object' ? undefined : BOOLEANS.get(String(value).trim().toLowerCase())
  return word ?? refuse('"disabled" must be true, false, yes, no, 1 or 0')
}

function textOf(field: string, value: unknown): string {
  return typeof value === 'string' ? value : refuse(`"${field}" must be a string`)
}

function isGiven(value: unknown): boolean {
  return value !== undefined && value !== null && value !== ''
}

export function refuse(problem: string): never {
  throw new BrokerError('INVALID_ARGUMENT', problem)
}
