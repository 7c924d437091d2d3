/**
 * Checks client certificates against a listener's certificate revocation lists (CRLs).
 *
 * OpenSSL's own check is not used, because it runs only in a full TLS handshake. Instead, every handshake records which
 * CA issued the certificate ({@link Issuers}), and the node checks that record against the CRLs ({@link Revocations}).
 * This also works for resumed TLS sessions, for handshakes offloaded to another process, and for connections that are
 * already open.
 *
 * The issuing CA itself must be listed in `tls.ca`, because a resumed session has no certificate chain.
 */
import { createHash, type KeyObject, type X509Certificate } from 'node:crypto'
import type { CertificateInfo, Issuance, RevocationCheck } from './contract.ts'
import { type Crl, canonicalSerial } from './crl.ts'
import type { PemCertificate } from './pem.ts'

interface Authority {
  /** A digest of the CA's public key. It stays the same when the CA's certificate is renewed. */
  id: string
  key: KeyObject
  x509: X509Certificate
}

/** The CAs in `tls.ca`. */
export class Issuers {
  readonly authorities: readonly Authority[]

  constructor(certificates: readonly PemCertificate[]) {
    this.authorities = certificates.map(({ x509 }) => {
      const key = x509.publicKey
      const id = createHash('sha256')
        .update(key.export({ type: 'spki', format: 'der' }))
        .digest('base64url')
      return { id, key, x509 }
    })
  }

  /** Returns a certificate's issuing CA and serial number, or null if no CA in `authorities` has signed it. */
  issuanceOf(certificate: X509Certificate): Issuance | null {
    // Verify the signature as well as the issuer's name. Any CA could create a subordinate CA with the same name.
    const issuer = this.authorities.find(({ x509, key }) => certificate.checkIssued(x509) && certificate.verify(key))
    return issuer ? { issuer: issuer.id, serial: canonicalSerial(certificate.serialNumber) } : null
  }
}

export class Revocations implements RevocationCheck {
  /** The earliest next-update time among the CRLs, in milliseconds since 1970. */
  readonly nextUpdateMs: number
  /** The revoked serial numbers of each CA that has a CRL. */
  readonly #serials = new Map<string, Set<string>>()
  /** The CAs that are revoked themselves, or are below a revoked CA. */
  readonly #revokedIssuers = new Set<string>()

  /** Indexes the revoked serial numbers by CA. Throws if one of the CRLs is not signed by a CA in `tls.ca`. */
  constructor(crls: readonly Crl[], issuers: Issuers) {
    for (const [index, crl] of crls.entries()) {
      const signer = issuers.authorities.find(({ key }) => crl.isSignedBy(key))
      if (signer === undefined) throw new Error(`CRL ${index + 1} is not signed by a CA in tls.ca`)
      const serials = this.#serials.get(signer.id) ?? new Set()
      for (const serial of crl.serials) serials.add(serial)
      this.#serials.set(signer.id, serials)
    }
    this.nextUpdateMs = crls.reduce((soonest, crl) => Math.min(soonest, crl.nextUpdateMs ?? soonest), Infinity)
    const chain = issuers.authorities.map(({ id, x509 }) => ({ id, issuance: issuers.issuanceOf(x509) }))
    // A CA below a revoked CA is revoked too. Repeat until no more are found, because one pass may get only one level
    // further down the chain.
    for (let known = -1; known < this.#revokedIssuers.size; ) {
      known = this.#revokedIssuers.size
      for (const { id, issuance } of chain) if (issuance && this.#isRevoked(issuance)) this.#revokedIssuers.add(id)
    }
  }

  problemOf({ issuance }: CertificateInfo): string | null {
    if (!issuance) return 'the CA that issued the client certificate is not in tls.ca, which tls.crl requires'
    if (this.#isRevoked(issuance)) return 'the client certificate or its CA is revoked (tls.crl)'
    return this.#serials.has(issuance.issuer) ? null : 'tls.crl has no list from the CA of the client certificate'
  }

  #isRevoked({ issuer, serial }: Issuance): boolean {
    return this.#revokedIssuers.has(issuer) || this.#serials.get(issuer)?.has(serial) === true
  }
}
