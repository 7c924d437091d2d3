import { saltedDigestHash } from '../../../auth/password-formats.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { UserInput } from '../user-input.ts'
import type { SaltPosition } from './formats.ts'

/** A user in a file. `tenant` is set only if the file names one. */
export interface FileUser extends UserInput {
  tenant?: string
}

/** The accepted names of each CSV column or JSON field, in lower case and without punctuation. */
const NAMES = {
  name: ['name', 'user', 'username', 'userid', 'login'],
  tenant: ['tenant'],
  password: ['password'],
  passwordHash: ['passwordhash', 'hash'],
  salt: ['salt'],
  roles: ['roles', 'role'],
  disabled: ['disabled'],
  clientId: ['clientid'],
  /**
   * EMQX's flag that exempts a user from its ACL. The flag is accepted but ignored, because FlockMQ grants access only
   * through roles.
   */
  ignored: ['issuperuser'],
}
export type Field = keyof typeof NAMES
export type Fields = Partial<Record<Field, unknown>>

const FIELDS = new Map(Object.entries(NAMES).flatMap(([field, names]) => names.map((name) => [name, field as Field])))
const BOOLEANS = new Map([
  ...['true', 'yes', 'y', '1'].map((word) => [word, true] as const),
  ...['false', 'no', 'n', '0', ''].map((word) => [word, false] as const),
])

export function fieldOf(title: string): Field | undefined {
  return FIELDS.get(title.toLowerCase().replaceAll(/[\s_-]/g, ''))
}

/**
 * Maps the column titles or JSON keys of a user file to user fields. An unknown title is an error, because a
 * misspelled `roles` column would leave users with the default role, which grants full access. `ignoreUnknown` turns
 * this check off.
 */
export function fieldsOf(titles: readonly string[], what: 'column' | 'field', ignoreUnknown = false): Field[] {
  const fields = titles.map((title) => {
    const field = fieldOf(title) ?? (ignoreUnknown ? 'ignored' : undefined)
    const known = 'name, password, password_hash, salt, roles, disabled, client_id and tenant'
    const advice = `the ${what}s are ${known}; skip others with --ignore-unknown`
    return field ?? refuse(`unknown ${what} ${JSON.stringify(title.slice(0, 40))}: ${advice}`)
  })
  const repeated = fields.find((field, index) => field !== 'ignored' && fields.indexOf(field) !== index)
  if (repeated !== undefined) refuse(`more than one ${what} gives "${repeated}"`)
  return fields
}

/** Converts a CSV row or JSON object from a user file to a user. The caller validates the result. */
export function toUser(fields: Fields, saltPosition: SaltPosition | undefined): FileUser {
  const { name, tenant, password, passwordHash, salt, roles, disabled, clientId } = fields
  if (name === undefined || name === '') refuse('the user has no name')
  const user: FileUser = { name: textOf('name', name) }
  if (isGiven(tenant)) user.tenant = textOf('tenant', tenant)
  if (isGiven(password)) user.password = textOf('password', password)
  if (isGiven(passwordHash)) user.passwordHash = hashOf(textOf('password_hash', passwordHash), salt, saltPosition)
  else if (passwordHash === null) user.passwordHash = null
  if (roles !== undefined) user.roles = typeof roles === 'string' ? parseRoles(roles) : ((roles ?? []) as string[])
  if (disabled !== undefined) user.disabled = booleanOf(disabled ?? false)
  if (clientId !== undefined) user.clientId = isGiven(clientId) ? textOf('client_id', clientId) : null
  return user
}

/**
 * Formats a user's roles as one CSV cell, separated by `|`. Uses a JSON array instead if a role name would be misread,
 * for example because it contains a separator.
 */
export function formatRoles(roles: readonly string[]): string {
  return roles.some((role) => /[,;|]|^[\s[]|\s$/.test(role)) ? JSON.stringify(roles) : roles.join('|')
}

function parseRoles(text: string): string[] {
  if (!text.startsWith('[')) return text.split(/[,;|]/).flatMap((role) => role.trim() || [])
  try {
    return JSON.parse(text)
  } catch {
    return refuse('"roles" must be names separated by |, or a JSON array')
  }
}

/**
 * Converts an imported password hash to the stored form. A bare hexadecimal SHA-256 or SHA-512 digest is taken to come
 * from EMQX. Any other hash already names its algorithm, and is returned unchanged.
 */
function hashOf(hash: string, salt: unknown, saltPosition: SaltPosition | undefined): string {
  if (!/^(?:[0-9a-f]{64}){1,2}$/i.test(hash)) return hash
  const saltText = isGiven(salt) ? textOf('salt', salt) : ''
  if (saltText !== '' && saltPosition === undefined) {
    refuse("the hash has a separate salt: give EMQX's salt_position with --salt-position prefix or suffix")
  }
  const algorithm = hash.length === 64 ? 'sha256' : 'sha512'
  const digest = { algorithm, hexDigest: hash, salt: saltText, saltPosition: saltPosition ?? 'suffix' } as const
  return saltedDigestHash(digest) ?? refuse('the salt is too long')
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
