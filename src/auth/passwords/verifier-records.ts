/**
 * The records of the table `verifiers`:
 *
 *     tenant  name           value
 *     ''      key            0x01 | nonce, 12 bytes | the HMAC key under AES-256-GCM, 32 | GCM tag, 16
 *     TENANT  PROVIDER/USER  0x01 | { day of last use u32 | HMAC of `hashId`, 16 | HMAC of `digest`, 32 }
 *
 * The part in braces is repeated, newest first. Its first HMAC shows that it belongs to the user's current hash and to
 * the current key, so that a mismatch of the second proves a password wrong. An unreadable value counts as absent.
 */
import { createCipheriv, createDecipheriv, createHmac, type KeyObject, randomBytes } from 'node:crypto'
import { asBuffer } from '../../base/bytes/binary.ts'
import type { RecordKey } from '../../kv/records/index.ts'
import type { PasswordUser } from './credential.ts'

export interface Verifier {
  /** Days since 1970. */
  day: number
  hashTag: Buffer
  passwordTag: Buffer
}

export const KEY_RECORD: RecordKey = { table: 'verifiers', tenant: '', name: 'key' }
export const KEY_BYTES = 32
const FORMAT = 1
const NONCE_BYTES = 12
const TAG_BYTES = 16
const VERIFIER_BYTES = 4 + TAG_BYTES + 32

export function recordKeyOf({ provider, tenant, user }: PasswordUser): RecordKey {
  return { table: 'verifiers', tenant, name: `${provider}/${user}` }
}

/** Returns the stored user that a record belongs to, or null if it belongs to another provider. */
export function storedUserOf({ tenant, name }: RecordKey): PasswordUser | null {
  return name.startsWith('builtin/') ? { provider: 'builtin', tenant, user: name.slice('builtin/'.length) } : null
}

export function hashTagOf(key: KeyObject, hashId: string): Buffer {
  return createHmac('sha256', key).update(`hash ${hashId}`).digest().subarray(0, TAG_BYTES)
}

export function passwordTagOf(key: KeyObject, digest: string): Buffer {
  return createHmac('sha256', key).update(`password ${digest}`).digest()
}

export function encodeVerifiers(verifiers: readonly Verifier[]): Uint8Array {
  const parts = verifiers.flatMap(({ day, hashTag, passwordTag }) => {
    const dayBytes = Buffer.alloc(4)
    dayBytes.writeUInt32BE(day)
    return [dayBytes, hashTag, passwordTag]
  })
  return Buffer.concat([Uint8Array.of(FORMAT), ...parts])
}

export function decodeVerifiers(value: Uint8Array | undefined): Verifier[] {
  if (value?.[0] !== FORMAT || value.length % VERIFIER_BYTES !== 1) return []
  const verifiers: Verifier[] = []
  for (let at = 1; at < value.length; at += VERIFIER_BYTES) {
    const bytes = asBuffer(value).subarray(at, at + VERIFIER_BYTES)
    const [hashTag, passwordTag] = [bytes.subarray(4, 4 + TAG_BYTES), bytes.subarray(4 + TAG_BYTES)]
    verifiers.push({ day: bytes.readUInt32BE(), hashTag, passwordTag })
  }
  return verifiers
}

export function encryptKey(key: Uint8Array, secretKey: KeyObject): Uint8Array {
  const nonce = randomBytes(NONCE_BYTES)
  const cipher = createCipheriv('aes-256-gcm', secretKey, nonce)
  return Buffer.concat([Uint8Array.of(FORMAT), nonce, cipher.update(key), cipher.final(), cipher.getAuthTag()])
}

/** Returns null if the key was encrypted under another secret. */
export function decryptKey(value: Uint8Array, secretKey: KeyObject): Uint8Array | null {
  if (value[0] !== FORMAT || value.length !== 1 + NONCE_BYTES + KEY_BYTES + TAG_BYTES) return null
  const decipher = createDecipheriv('aes-256-gcm', secretKey, value.subarray(1, 1 + NONCE_BYTES))
  decipher.setAuthTag(value.subarray(-TAG_BYTES))
  try {
    return Buffer.concat([decipher.update(value.subarray(1 + NONCE_BYTES, -TAG_BYTES)), decipher.final()])
  } catch {
    return null
  }
}
