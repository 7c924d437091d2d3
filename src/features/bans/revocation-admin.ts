import { X509Certificate } from 'node:crypto'
import type { Static } from '@sinclair/typebox'
import { BAN_LIMITS, canonicalFingerprint } from '../../auth/bans/records.ts'
import {
  decodeRevocation,
  encodeRevocation,
  keyDigestOf,
  REVOCATION_PREFIX,
  type Revocation,
  revocationKey,
} from '../../auth/bans/revocation-records.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { subjectOf } from '../../mqtt/listener/peer-certificate.ts'
import { withWarnings } from '../typing-warnings.ts'
import type { REVOCATION, REVOCATIONS } from './schemas.ts'

export type RevocationInfo = Static<typeof REVOCATION>

export interface RevocationAdminOptions {
  records: RecordStore
  clock: Clock
  /** The names of the listeners that take client certificates from a proxy, on any node. */
  proxied(): readonly string[]
}

const PROXY_LIMITS = {
  key: 'it reports no key, so a new certificate of the same name is refused there too',
  issuer: 'unless it sends the field "ca", the devices of this CA stay in until you remove the CA at the proxy',
}

/** Creates, lists and deletes the revocations of public keys. */
export class RevocationAdmin {
  readonly #options: RevocationAdminOptions

  constructor(options: RevocationAdminOptions) {
    this.#options = options
  }

  /** Reads the local replica, so it needs no quorum. */
  list(after: string | undefined, limit: number): Static<typeof REVOCATIONS> {
    const position = after === undefined ? null : { tenant: '', name: after }
    const page = this.#options.records.scan({
      table: 'bans',
      tenant: '',
      prefix: REVOCATION_PREFIX,
      after: position,
      limit,
    })
    return {
      revocations: page.records.map((each) => this.#infoOf(decodeRevocation(each))),
      next: page.next?.name ?? null,
    }
  }

  /** Revokes the key of a certificate. If the key is already revoked, the certificate is added to its revocation. */
  async revoke(named: string, pem: string, reason: string | undefined): Promise<RevocationInfo> {
    const { records, clock } = this.#options
    const { x509, key } = parseCertificate(pem)
    if (named.toLowerCase() !== key)
      throw new BrokerError('INVALID_ARGUMENT', `Cannot revoke: the key of this certificate is ${key}`)
    const { CN: commonName = '', O: organization = '' } = subjectOf(x509.toLegacyObject())
    const fingerprint = canonicalFingerprint(x509.fingerprint256)
    // A root of X.509 version 1 has no mark of a CA.
    const isIssuer = x509.ca || (x509.checkIssued(x509) && x509.verify(x509.publicKey))
    await records.sync()
    const stored = records.get(revocationKey(key))
    const before = stored && decodeRevocation(stored)
    const others = before?.certificates.filter((each) => each.fingerprint !== fingerprint) ?? []
    const revocation = {
      key,
      issuerKey: isIssuer
        ? x509.publicKey.export({ type: 'spki', format: 'der' }).toString('base64')
        : (before?.issuerKey ?? null),
      certificates: [...others, { fingerprint, commonName, organization }],
      reason: reason ?? before?.reason ?? '',
      createdMs: before?.createdMs ?? Math.floor(clock.now()),
    }
    if ((await records.write([encodeRevocation(revocation)], { countMax: BAN_LIMITS.bansMax })).isOverLimit) {
      const message = `Cannot revoke the certificate: there are already ${BAN_LIMITS.bansMax} revocations and cluster-wide bans; delete some, or use tls.crl`
      throw new BrokerError('QUOTA_EXCEEDED', message)
    }
    return this.#infoOf(revocation)
  }

  /** Deletes a revocation and returns it. Throws NOT_FOUND if there is none. */
  async remove(key: string): Promise<RevocationInfo> {
    const { records } = this.#options
    await records.sync()
    const record = records.get(revocationKey(key))
    if (record === null)
      throw new BrokerError('NOT_FOUND', `Cannot delete the revocation: the key ${key} is not revoked`)
    await records.write([{ ...revocationKey(key), value: null }])
    return this.#infoOf(decodeRevocation(record))
  }

  #infoOf({ issuerKey, ...rest }: Revocation): RevocationInfo {
    const kind = issuerKey === null ? 'key' : 'issuer'
    const warnings = this.#options
      .proxied()
      .map((name) => `a proxy ends TLS for listener "${name}": ${PROXY_LIMITS[kind]}`)
    return withWarnings({ kind, ...rest } as const, warnings)
  }
}

/** Returns the first certificate of a request's PEM text, with the digest of its key. */
export function parseCertificate(pem: string): { x509: X509Certificate; key: string } {
  try {
    const x509 = new X509Certificate(pem)
    return { x509, key: keyDigestOf(x509.publicKey) }
  } catch (cause) {
    throw new BrokerError('INVALID_ARGUMENT', '"certificate" is not a PEM certificate with a usable key', { cause })
  }
}
