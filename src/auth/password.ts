import { pbkdf2, randomBytes, scrypt, timingSafeEqual } from 'node:crypto'
import { promisify } from 'node:util'
import { deriveNatively, type HashJob } from './hash-threads/derive.ts'
import {
  DIGEST_BYTES,
  HASH_MEMORY_BYTES_MAX,
  parseStoredPassword,
  type StoredPassword,
  unpaddedBase64,
} from './password-formats.ts'

export { parseStoredPassword, type StoredPassword } from './password-formats.ts'

const scryptAsync = promisify<Uint8Array, Uint8Array, number, object, Buffer>(scrypt)
const pbkdf2Async = promisify(pbkdf2)

/**
 * The scrypt parameters for new password hashes, which take 32 MiB and about 100 ms of one core. Source: RFC 7914 and
 * OWASP's password storage recommendations.
 */
const SCRYPT = { log2Cost: 15, blockSize: 8, parallel: 1 }
const SALT_BYTES = 16
/** mosquitto 2.0 rejects a password file with any other salt length. */
const MOSQUITTO_SALT_BYTES = 12
const HASH_BYTES = 32
const PBKDF2_ITERATIONS = 210_000
/** A hash up to this cost is computed on the event loop, and needs no verifier. */
const FAST_MS_MAX = 0.25
const SCRYPT_UNIT_MS = 0.0004
/** The estimated cost of a hash from {@link hashPassword}. */
export const DEFAULT_COST_MS = SCRYPT_UNIT_MS * 2 ** SCRYPT.log2Cost * SCRYPT.blockSize * SCRYPT.parallel

export async function verifyPassword(stored: StoredPassword, password: Uint8Array): Promise<boolean> {
  const isRight = verifyIfFast(stored, password)
  if (isRight !== null) return isRight
  const { hashOnThread } = await import('./hash-threads/threads.ts')
  return timingSafeEqual(await hashOnThread(jobOf(stored, password)), stored.hash)
}

/** Returns whether the password is right, or null if that takes a slow hash. */
export function verifyIfFast(stored: StoredPassword, password: Uint8Array): boolean | null {
  // An empty password never matches these two. The library for bcrypt cannot hash one.
  if (password.length === 0 && (stored.kind === 'bcrypt' || stored.kind === 'argon2id')) return false
  const hash = costMs(stored) <= FAST_MS_MAX ? deriveNatively(jobOf(stored, password)) : null
  return hash && timingSafeEqual(hash, stored.hash)
}

/** Copies the password and the salt, because sending a view to a thread would copy its whole ArrayBuffer. */
function jobOf({ text: _text, hash, salt, ...parameters }: StoredPassword, password: Uint8Array): HashJob {
  return { password: new Uint8Array(password), salt: new Uint8Array(salt), hashBytes: hash.length, ...parameters }
}

/** Hashes a password with a random salt, in the PHC format that `parseStoredPassword` reads. */
export async function hashPassword(password: string | Uint8Array, cost = SCRYPT): Promise<string> {
  const salt = randomBytes(SALT_BYTES)
  const { log2Cost, blockSize, parallel } = cost
  const hash = await scryptAsync(Buffer.from(password), salt, HASH_BYTES, {
    N: 2 ** log2Cost,
    r: blockSize,
    p: parallel,
    maxmem: 2 * HASH_MEMORY_BYTES_MAX,
  })
  return `$scrypt$ln=${log2Cost},r=${blockSize},p=${parallel}$${unpaddedBase64(salt)}$${unpaddedBase64(hash)}`
}

/** Hashes a password in a format that mosquitto can also read. */
export async function hashPasswordForMosquitto(password: string, iterations = PBKDF2_ITERATIONS): Promise<string> {
  const salt = randomBytes(MOSQUITTO_SALT_BYTES)
  const hash = await pbkdf2Async(password, salt, iterations, 64, 'sha512')
  return `$7$${iterations}$${salt.toString('base64')}$${hash.toString('base64')}`
}

/**
 * Estimates how many milliseconds it takes to verify a password against this hash, so that hashes of different
 * algorithms can be compared. It assumes 0.4 us per unit of N x r x p for scrypt, 0.5 us per PBKDF2 round, 80 us per
 * bcrypt round, and 2 us per KiB and pass of Argon2id.
 */
export function costMs(stored: StoredPassword): number {
  switch (stored.kind) {
    case 'scrypt':
      return SCRYPT_UNIT_MS * 2 ** stored.log2Cost * stored.blockSize * stored.parallel
    case 'pbkdf2':
      return 0.0005 * stored.iterations * Math.ceil(stored.hash.length / DIGEST_BYTES[stored.digest])
    case 'bcrypt':
      return 0.08 * 2 ** stored.log2Cost
    case 'argon2id':
      return 0.002 * stored.memoryKiB * stored.passes
    case 'sha256':
    case 'sha512':
      return 0.001
  }
}

/** Whether a hash is one of this password. Two hashes of one password differ by their salts. */
export async function isHashOf(hash: string | null | undefined, password: string): Promise<boolean> {
  const stored = parseStoredPassword(hash ?? '')
  return stored !== null && (await verifyPassword(stored, Buffer.from(password)))
}
