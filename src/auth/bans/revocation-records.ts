/**
 * Revocations in the record store. They share the table of the cluster-wide bans, and so their replication, backup and
 * limit. A record's name is `key:` and the digest of the public key. Its value is a JSON object with the other fields.
 */
import { createHash, createPublicKey, type KeyObject } from 'node:crypto'
import { BrokerError } from '../../base/errors.ts'
import type { RecordKey, StoredRecord } from '../../kv/records/index.ts'
import { BAN_LIMITS } from './records.ts'

export const REVOCATION_PREFIX = 'key:'
/** Maximum certificates that one revocation describes. */
export const CERTIFICATES_MAX = 8

/** What identifies a certificate where its key is unknown: behind a proxy, and in a delayed message. */
export interface RevokedCertificate {
  fingerprint: string
  /** Empty if the certificate has none, like `organization`. */
  commonName: string
  organization: string
}

export interface Revocation {
  /** The SHA-256 digest of the public key (SPKI), in hexadecimal. */
  key: string
  /** The public key of a CA (SPKI), in base64. Null for a device. */
  issuerKey: string | null
  certificates: RevokedCertificate[]
  reason: string
  createdMs: number
}

type Row = Pick<StoredRecord, 'tenant' | 'name' | 'value'>

export function isRevocation({ table, tenant, name }: { table: string; tenant: string; name: string }): boolean {
  return table === 'bans' && tenant === '' && name.startsWith(REVOCATION_PREFIX)
}

export function isKeyDigest(text: string): boolean {
  return /^[\da-f]{64}$/i.test(text)
}

export function keyDigestOf(key: KeyObject): string {
  return createHash('sha256')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest('hex')
}

export function parseIssuerKey(issuerKey: string): KeyObject {
  return createPublicKey({ key: Buffer.from(issuerKey, 'base64'), type: 'spki', format: 'der' })
}

export function revocationKey(key: string): RecordKey {
  if (!isKeyDigest(key)) throw invalid('the key must be a SHA-256 digest (64 hexadecimal digits)')
  return { table: 'bans', tenant: '', name: REVOCATION_PREFIX + key.toLowerCase() }
}

/** Validates a revocation, which may come from a backup, and returns the storage write that saves it. */
export function encodeRevocation(revocation: Revocation): RecordKey & { value: Uint8Array } {
  const { key, issuerKey, certificates, reason, createdMs } = revocation
  if (typeof reason !== 'string' || [...reason].length > BAN_LIMITS.reasonCharsMax)
    throw invalid(`the reason must be text of at most ${BAN_LIMITS.reasonCharsMax} characters`)
  if (certificates.length > CERTIFICATES_MAX)
    throw invalid(`the key is already revoked with ${CERTIFICATES_MAX} certificates, which is the limit`)
  const texts = certificates.flatMap((each) => [each.fingerprint, each.commonName, each.organization])
  const isTime = Number.isInteger(createdMs) && new Date(createdMs).getTime() >= 0
  const hasOwnKey = issuerKey === null ? key === key.toLowerCase() : keyDigestOf(parseIssuerKey(issuerKey)) === key
  if (!isTime || !hasOwnKey || texts.some((text) => typeof text !== 'string')) throw invalid('a field is malformed')
  // With `expiresMs`, the value is also that of a permanent ban, which is how a scan of the whole table reads it.
  const value = { reason, createdMs, expiresMs: null, issuerKey, certificates }
  return { ...revocationKey(key), value: Buffer.from(JSON.stringify(value)) }
}

/** A record that has replaced a damaged one has only the fields of a ban. */
export function decodeRevocation({ name, value }: Row): Revocation {
  const { reason, createdMs, issuerKey = null, certificates = [] } = JSON.parse(Buffer.from(value).toString())
  return { key: name.slice(REVOCATION_PREFIX.length), issuerKey, certificates, reason, createdMs }
}

function invalid(problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Invalid revocation: ${problem}`)
}
