import { argon2Sync, createHash, pbkdf2Sync, scryptSync } from 'node:crypto'
import { HASH_MEMORY_BYTES_MAX, type HashParameters } from '../password-formats.ts'

/** A password to hash. */
export type HashJob = { password: Uint8Array; salt: Uint8Array; hashBytes: number } & HashParameters

/** Bcrypt uses only this many bytes of a password, and ignores the rest. */
export const BCRYPT_PASSWORD_BYTES_MAX = 72

/** Computes a hash on the calling thread. Returns null for bcrypt, which `node:crypto` lacks. */
export function deriveNatively(job: HashJob): Uint8Array | null {
  const { password, salt, hashBytes } = job
  switch (job.kind) {
    case 'scrypt': {
      const cost = { N: 2 ** job.log2Cost, r: job.blockSize, p: job.parallel, maxmem: 2 * HASH_MEMORY_BYTES_MAX }
      return scryptSync(password, salt, hashBytes, cost)
    }
    case 'argon2id': {
      const cost = { memory: job.memoryKiB, passes: job.passes, parallelism: job.parallel }
      return argon2Sync('argon2id', { message: password, nonce: salt, tagLength: hashBytes, ...cost })
    }
    case 'pbkdf2':
      return pbkdf2Sync(password, salt, job.iterations, hashBytes, job.digest)
    case 'sha256':
    case 'sha512': {
      const parts = job.saltPosition === 'prefix' ? [salt, password] : [password, salt]
      return createHash(job.kind).update(Buffer.concat(parts)).digest()
    }
    case 'bcrypt':
      return null
  }
}
