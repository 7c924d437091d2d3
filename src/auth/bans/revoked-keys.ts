import type { KeyObject, X509Certificate } from 'node:crypto'
import { canonicalFingerprint } from './records.ts'
import { parseIssuerKey, type Revocation } from './revocation-records.ts'

/** An index of the cluster's revocations. A change creates a new one, so results may be cached by its identity. */
export class RevokedKeys {
  /** The public keys of the revoked CAs. */
  readonly #issuers: string[] = []
  #issuerKeys: KeyObject[] | null = null
  readonly #ids = new Set<string>()
  readonly #fingerprints = new Set<string>()
  /** The organizations of the revoked certificates, by common name. */
  readonly #names = new Map<string, Set<string>>()

  constructor(revocations: Iterable<Revocation>) {
    for (const { key, issuerKey, certificates } of revocations) {
      this.#ids.add(Buffer.from(key, 'hex').toString('base64url'))
      if (issuerKey !== null) this.#issuers.push(issuerKey)
      for (const { fingerprint, commonName, organization } of certificates) {
        this.#fingerprints.add(fingerprint)
        this.#names.getOrInsert(commonName, new Set<string>()).add(organization)
      }
    }
  }

  get hasIssuers(): boolean {
    return this.#issuers.length > 0
  }

  /** Whether a revoked CA has signed the certificate. It verifies one signature for each of them. */
  hasSignerOf(certificate: X509Certificate): boolean {
    return (this.#issuerKeys ??= this.#issuers.map(parseIssuerKey)).some((key) => certificate.verify(key))
  }

  /** @param id the digest of a public key in base64url, as listeners compute it */
  has(id: string | null | undefined): boolean {
    return this.#ids.has(id ?? '')
  }

  hasFingerprint(fingerprint: string): boolean {
    return this.#fingerprints.has(canonicalFingerprint(fingerprint))
  }

  /** Whether a revoked certificate has this name. Without an organization, the common name decides. */
  hasName(commonName: string, organization: string | undefined): boolean {
    const organizations = this.#names.get(commonName)
    if (organizations === undefined) return false
    return organization === undefined || organizations.has(organization)
  }
}
