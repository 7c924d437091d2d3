/**
 * Checks client certificates against a listener's certificate revocation lists (CRLs).
 *
 * OpenSSL's own check is not used, because it runs only in a full TLS handshake: see `client-trust.ts`.
 *
 * The issuing CA itself must be listed in `tls.ca`, because a resumed session has no certificate chain.
 */
import { type Crl, canonicalSerial } from './crl.ts'
import type { Issuers } from './issuers.ts'

export class Revocations {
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
    const chain = issuers.authorities.map(({ id, x509 }) => ({ id, x509, issuer: issuers.issuerOf(x509) }))
    // A CA below a revoked CA is revoked too. Repeat until no more are found, because one pass may get only one level
    // further down the chain.
    for (let known = -1; known < this.#revokedIssuers.size;) {
      known = this.#revokedIssuers.size
      for (const { id, x509, issuer } of chain)
        if (issuer && this.#isRevoked(issuer.id, x509.serialNumber)) this.#revokedIssuers.add(id)
    }
  }

  /** @param issuer the id of the CA that has signed the certificate, or null if that CA is not listed */
  problemOf(issuer: string | null, serial: string): string | null {
    if (issuer === null) return 'the CA that issued the client certificate is not in tls.ca, which tls.crl requires'
    if (this.#isRevoked(issuer, serial)) return 'the client certificate or its CA is revoked (tls.crl)'
    return this.#serials.has(issuer) ? null : 'tls.crl has no list from the CA of the client certificate'
  }

  /** Returns each CA that has a CRL, with its revoked serial numbers in order. */
  entries(): [issuer: string, serials: string[]][] {
    return Array.from(this.#serials, ([issuer, serials]) => [issuer, [...serials].sort()])
  }

  #isRevoked(issuer: string, serial: string): boolean {
    return this.#revokedIssuers.has(issuer) || this.#serials.get(issuer)?.has(canonicalSerial(serial)) === true
  }
}
