import { unpooled } from '../base/bytes/unpooled.ts'
/**
 * A parsed password hash. `text` is its stored form:
 * - `$scrypt$ln=15,r=8,p=1$salt$hash`: PHC string format, base64 without padding; what FlockMQ writes.
 * - `$7$iterations$salt$hash`: PBKDF2-HMAC-SHA512 of mosquitto_passwd 2.
 * - `$pbkdf2-sha256$i=iterations$salt$hash`: PBKDF2 in the PHC or passlib format, also with `sha1` and `sha512`.
 * - `pbkdf2_sha256$iterations$salt$hash`: PBKDF2 of Django, whose salt is plain text.
 * - `PBKDF2$sha512$iterations$salt$hash`: PBKDF2 of mosquitto-go-auth.
 * - `$2b$cost$...`: bcrypt, also with `2a` and `2y`.
 * - `$argon2id$v=19$m=KiB,t=passes,p=lanes$salt$hash`: PHC string format.
 * - `$6$salt$hash`: SHA-512 of password and salt, of mosquitto_passwd 1. One fast hash: weak, read only.
 * - `$salted-sha256$suffix$salt$hash`: a salted digest from EMQX, also with `prefix` and `sha512`. Equally weak.
 */
export type StoredPassword = { readonly text: string; readonly salt: Buffer; readonly hash: Buffer } & HashParameters

export type HashParameters =
  | { readonly kind: 'scrypt'; readonly log2Cost: number; readonly blockSize: number; readonly parallel: number }
  | { readonly kind: 'pbkdf2'; readonly digest: Digest; readonly iterations: number }
  | { readonly kind: 'bcrypt'; readonly log2Cost: number }
  | { readonly kind: 'argon2id'; readonly memoryKiB: number; readonly passes: number; readonly parallel: number }
  | { readonly kind: 'sha256' | 'sha512'; readonly saltPosition: 'prefix' | 'suffix' }

export const DIGEST_BYTES = { sha1: 20, sha256: 32, sha512: 64 } as const
type Digest = keyof typeof DIGEST_BYTES

/** Maximum memory for checking one password. A hash whose parameters need more is rejected. */
export const HASH_MEMORY_BYTES_MAX = 256 * 1024 * 1024
const TEXT_LENGTH_MAX = 1_024
const PARALLEL_MAX = 16
/**
 * Maximum total PBKDF2 iterations for one password check. A hash longer than one digest repeats the iterations for each
 * digest-sized block, and all of them count.
 */
const PBKDF2_ITERATIONS_MAX = 10_000_000
const BCRYPT_LOG2_COST_MAX = 14
/** Maximum product of Argon2's memory in KiB and its passes. */
const ARGON2_WORK_MAX = 1024 * 1024

const BASE64 = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/'
const BCRYPT_BASE64 = './ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789'

type Parsed = [parameters: HashParameters, salt: Buffer | null, hash: Buffer | null]

/**
 * The supported password hash formats. Each has a regular expression, and a function that builds the parsed hash from
 * its capture groups.
 */
const FORMATS: readonly [RegExp, (...groups: string[]) => Parsed][] = [
  [
    /^\$scrypt\$ln=(\d{1,2}),r=(\d{1,2}),p=(\d{1,2})\$([^$]+)\$([^$]+)$/,
    (ln, r, p, salt, hash) => [
      { kind: 'scrypt', log2Cost: Number(ln), blockSize: Number(r), parallel: Number(p) },
      base64(salt),
      base64(hash),
    ],
  ],
  [/^\$7\$(\d{1,8})\$([^$]+)\$([^$]+)$/, (count, salt, hash) => [pbkdf2('sha512', count), base64(salt), base64(hash)]],
  [
    /^\$pbkdf2(?:-(sha1|sha256|sha512))?\$(?:i=)?(\d{1,8})(?:,l=\d{1,3})?\$([^$]+)\$([^$]+)$/,
    // The Python library Passlib uses a base64 variant with `.` in place of `+`.
    (digest, count, salt, hash) => [
      pbkdf2(digest || 'sha1', count),
      base64(salt.replaceAll('.', '+')),
      base64(hash.replaceAll('.', '+')),
    ],
  ],
  [
    /^pbkdf2_(sha1|sha256)\$(\d{1,8})\$([^$]+)\$([^$]+)$/,
    (digest, count, salt, hash) => [pbkdf2(digest, count), Buffer.from(salt), base64(hash)],
  ],
  [
    /^PBKDF2\$(sha256|sha512)\$(\d{1,8})\$([^$]+)\$([^$]+)$/,
    (digest, count, salt, hash) => [pbkdf2(digest, count), base64(salt), base64(hash)],
  ],
  [
    /^\$2[aby]\$(\d\d)\$([./A-Za-z0-9]{22})([./A-Za-z0-9]{31})$/,
    (cost, salt, hash) => [{ kind: 'bcrypt', log2Cost: Number(cost) }, bcryptBase64(salt), bcryptBase64(hash)],
  ],
  [
    /^\$argon2id\$v=19\$m=(\d{1,7}),t=(\d{1,3}),p=(\d{1,2})\$([^$]+)\$([^$]+)$/,
    (m, t, p, salt, hash) => [
      { kind: 'argon2id', memoryKiB: Number(m), passes: Number(t), parallel: Number(p) },
      base64(salt),
      base64(hash),
    ],
  ],
  [/^\$6\$([^$]+)\$([^$]+)$/, (salt, hash) => [{ kind: 'sha512', saltPosition: 'suffix' }, base64(salt), base64(hash)]],
  [
    /^\$salted-(sha256|sha512)\$(prefix|suffix)\$([^$]*)\$([^$]+)$/,
    (kind, position, salt, hash) => [
      { kind: kind as 'sha256' | 'sha512', saltPosition: position as 'prefix' | 'suffix' },
      salt === '' ? Buffer.alloc(0) : base64(salt),
      base64(hash),
    ],
  ],
]

/** Parses a stored password hash. Returns null if its format is unknown or its cost is too high. */
export function parseStoredPassword(text: string): StoredPassword | null {
  if (text.length > TEXT_LENGTH_MAX) return null
  for (const [pattern, convert] of FORMATS) {
    const match = pattern.exec(text)
    if (match === null) continue
    const [parameters, salt, hash] = convert(...match.slice(1))
    // Reject a stored hash of less than 16 bytes, because it could match a wrong password by chance.
    if (salt === null || hash === null || hash.length < 16 || hash.length > 128) return null
    const stored = { text, salt: unpooled(salt), hash: unpooled(hash), ...parameters }
    return isWithinLimits(stored) ? stored : null
  }
  return null
}

export interface SaltedDigest {
  algorithm: 'sha256' | 'sha512'
  hexDigest: string
  /** The salt, which may be empty. */
  salt: string | Uint8Array
  /** Whether the salt was put before or after the password. */
  saltPosition: 'prefix' | 'suffix'
}

/** Converts a digest and its salt, as EMQX stores them, to a stored hash. Returns null if the digest is malformed. */
export function saltedDigestHash({ algorithm, hexDigest, salt, saltPosition }: SaltedDigest): string | null {
  if (!/^[0-9a-f]+$/i.test(hexDigest) || hexDigest.length !== 2 * DIGEST_BYTES[algorithm]) return null
  const parts = [Buffer.from(salt), Buffer.from(hexDigest, 'hex')].map(unpaddedBase64)
  return parseStoredPassword(`$salted-${algorithm}$${saltPosition}$${parts.join('$')}`)?.text ?? null
}

/** The form of the PBKDF2 parameters that EMQX keeps outside its hashes: `mac_fun:iterations`. */
export const PBKDF2_PATTERN = '^(sha|sha1|sha256|sha512):([1-9][0-9]{0,6})$'

/** Converts a PBKDF2 hash, as EMQX stores it, to a stored hash. `parameters` must match {@link PBKDF2_PATTERN}. */
export function hexPbkdf2Hash(parameters: string, salt: string | Uint8Array, hexHash: string): string {
  const [digest, iterations] = parameters.replace('sha:', 'sha1:').split(':')
  const parts = [Buffer.from(salt), Buffer.from(hexHash, 'hex')].map(unpaddedBase64)
  return `$pbkdf2-${digest}$i=${iterations}$${parts.join('$')}`
}

export function unpaddedBase64(bytes: Buffer): string {
  return bytes.toString('base64').replace(/=+$/, '')
}

function isWithinLimits(stored: StoredPassword): boolean {
  switch (stored.kind) {
    case 'scrypt': {
      const { log2Cost, blockSize, parallel } = stored
      // Check scrypt's cost N and block size r. RFC 7914, section 2, requires N < 2^(16 * r). Computing the hash takes
      // 128 * r * N bytes of memory.
      const fits = log2Cost < 16 * blockSize && 128 * blockSize * 2 ** log2Cost <= HASH_MEMORY_BYTES_MAX
      return log2Cost >= 1 && parallel >= 1 && parallel <= PARALLEL_MAX && fits
    }
    case 'pbkdf2': {
      const blocks = Math.ceil(stored.hash.length / DIGEST_BYTES[stored.digest])
      return stored.iterations >= 1 && stored.iterations * blocks <= PBKDF2_ITERATIONS_MAX
    }
    case 'bcrypt':
      return stored.log2Cost >= 4 && stored.log2Cost <= BCRYPT_LOG2_COST_MAX
    case 'argon2id': {
      const { memoryKiB, passes, parallel, salt } = stored
      // Enforce the minimum Argon2 parameters of RFC 9106, section 3.1, and of the Argon2 reference implementation.
      if (passes < 1 || parallel < 1 || memoryKiB < 8 * parallel || salt.length < 8) return false
      return (
        parallel <= PARALLEL_MAX && memoryKiB * 1024 <= HASH_MEMORY_BYTES_MAX && memoryKiB * passes <= ARGON2_WORK_MAX
      )
    }
    case 'sha256':
    case 'sha512':
      return stored.hash.length === DIGEST_BYTES[stored.kind]
  }
}

function pbkdf2(digest: string, iterations: string): HashParameters {
  return { kind: 'pbkdf2', digest: digest as Digest, iterations: Number(iterations) }
}

function base64(text: string): Buffer | null {
  return /^[A-Za-z0-9+/]+={0,2}$/.test(text) ? Buffer.from(text, 'base64') : null
}

function bcryptBase64(text: string): Buffer | null {
  return base64(Array.from(text, (letter) => BASE64[BCRYPT_BASE64.indexOf(letter)]).join(''))
}
