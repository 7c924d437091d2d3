import { createHash } from 'node:crypto'
import { BCRYPT_PASSWORD_BYTES_MAX } from '../hash-threads/derive.ts'
import type { StoredPassword } from '../password-formats.ts'

/** A user of one of the providers that check passwords. */
export interface PasswordUser {
  readonly provider: 'builtin' | 'file' | 'postgres'
  readonly tenant: string
  readonly user: string
}

/** A password for one hash of one user, reduced to digests. They allow fast guessing, so they never leave the process. */
export interface Credential extends PasswordUser {
  /** Identifies the user and its stored hash. */
  readonly hashId: string
  /** Identifies the user, its stored hash and the password. */
  readonly digest: string
}

export function hashIdOf({ provider, tenant, user }: PasswordUser, storedHash: string): string {
  return createHash('sha256')
    .update(JSON.stringify([provider, tenant, user, storedHash]))
    .digest('base64')
}

/** @param stored null if the user is unknown or has no password */
export function credentialOf(owner: PasswordUser, stored: StoredPassword | null, password: Uint8Array): Credential {
  const hashId = hashIdOf(owner, stored?.text ?? '')
  const digest = createHash('sha256').update(hashId).update(significantBytes(stored, password)).digest('base64')
  return { provider: owner.provider, tenant: owner.tenant, user: owner.user, hashId, digest }
}

/**
 * Reduces a password to what its hash depends on, so that a verifier accepts the same passwords as the hash. Otherwise
 * a device that sends its C string's terminator would lock out the other clients of its user.
 */
export function significantBytes(stored: StoredPassword | null, password: Uint8Array): Uint8Array {
  if (stored?.kind === 'bcrypt' && password.length > 0) {
    // Bcrypt fills its key by repeating the password and a terminator.
    return Buffer.alloc(BCRYPT_PASSWORD_BYTES_MAX, Buffer.concat([password, Uint8Array.of(0)]))
  }
  if (stored?.kind !== 'scrypt' && stored?.kind !== 'pbkdf2') return password
  // Both use the password as an HMAC key, which is hashed if it exceeds a block, and then padded with zeros (RFC 2104).
  const digest = stored.kind === 'scrypt' ? 'sha256' : stored.digest
  const key =
    password.length > (digest === 'sha512' ? 128 : 64) ? createHash(digest).update(password).digest() : password
  return key.subarray(0, key.findLastIndex((byte) => byte !== 0) + 1)
}
