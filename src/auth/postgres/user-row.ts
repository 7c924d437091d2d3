import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import { isTenantName, type TenantId } from '../../domain/ids.ts'
import { parseUserLimits, type UserLimits } from '../../tenant/user-limits.ts'
import {
  hexPbkdf2Hash,
  parseStoredPassword,
  type StoredPassword,
  saltedDigestHash,
  unpaddedBase64,
} from '../password-formats.ts'
import type { Row } from './database.ts'
import type { AuthPostgresOptions } from './options.ts'

type HashOptions = Pick<AuthPostgresOptions, 'saltPosition' | 'pbkdf2' | 'saltEncoding'>

/** Returns the password hash in the login query's row, or null if the user has none. Errors never quote the hash. */
export function readPassword(row: Row, options: HashOptions): StoredPassword | null {
  const columns = Object.keys(row)
  const column = columns.length === 1 ? columns[0] : ['password_hash', 'password'].find((name) => name in row)
  if (column === undefined) throw new InvalidPluginResponse('loginQuery must return a column named password_hash')
  const text = String(row[column] ?? '').trim()
  // Unix and Django mark a locked account with these characters.
  if (text === '' || /^[!*]/.test(text)) return null
  const salt = Buffer.isBuffer(row.salt) ? row.salt : String(row.salt ?? '')
  const stored = parseStoredPassword(withParameters(text, salt, options) ?? '')
  if (stored !== null) return stored
  throw new InvalidPluginResponse(
    'loginQuery returned a password hash of an unsupported format or cost; plain text, MD5 and SHA-1 are not supported',
  )
}

/** Returns the tenant in the login query's row, or null if it names none. */
export function readTenant({ tenant = null }: Row): TenantId | null {
  if (tenant === null) return null
  if (isTenantName(String(tenant))) return String(tenant) as TenantId
  throw new InvalidPluginResponse('loginQuery returned a tenant that is not 1 to 64 letters, digits and _ . : @ -')
}

/** Returns the limits in the login query's row. Their column may have the type `json`, `jsonb` or `text`. */
export function readLimits({ mqtt_limits: column }: Row): UserLimits | undefined {
  const invalid = (problem: string) => new InvalidPluginResponse(`loginQuery returned invalid mqtt_limits: ${problem}`)
  let raw: unknown = column
  try {
    if (typeof column === 'string') raw = JSON.parse(column.trim() || 'null')
  } catch {
    throw invalid('the text is not JSON')
  }
  return parseUserLimits(raw, invalid)
}

/** True for a true boolean or a positive number. The `pg` library returns a `count(*)` as text. */
export function isTrue(value: unknown): boolean {
  return value === 'true' || Number(value) > 0
}

/** Converts a hash whose parameters are in the configuration to a format that contains them. */
function withParameters(
  text: string,
  salt: string | Buffer,
  { saltPosition, pbkdf2, saltEncoding }: HashOptions,
): string | null {
  if (saltEncoding === 'utf-8' && text.startsWith('PBKDF2$')) {
    return text.replace(/[^$]+(?=\$[^$]+$)/, (plainSalt) => unpaddedBase64(Buffer.from(plainSalt)))
  }
  if (!/^([0-9a-f]{2})+$/i.test(text)) return text
  if (pbkdf2 !== null) return hexPbkdf2Hash(pbkdf2, salt, text)
  // A guess would refuse correct passwords as wrong.
  if (salt.length > 0 && saltPosition === null) {
    throw new InvalidPluginResponse('loginQuery returned a salt: set plugins.authPostgres.saltPosition or pbkdf2')
  }
  return saltedDigestHash({
    algorithm: text.length === 128 ? 'sha512' : 'sha256',
    hexDigest: text,
    salt: saltPosition === 'disable' ? '' : salt,
    saltPosition: saltPosition === 'prefix' ? 'prefix' : 'suffix',
  })
}
