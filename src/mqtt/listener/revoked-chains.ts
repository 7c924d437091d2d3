/** Applies the cluster's revocations (`flockmq certs revoke`) to a client certificate and the CAs above it. */
import type { RevokedKeys } from '../../auth/index.ts'
import type { CertificateInfo, Distrust } from './contract.ts'
import { type Authority, hasSigned, type Issuers } from './issuers.ts'

const REVOKED: Distrust = { problem: 'The client certificate is revoked' }
const REVOKED_NAME: Distrust = { problem: 'A client certificate of this name is revoked, and the proxy reports no key' }
const REVOKED_CA: Distrust = { problem: 'A CA of the client certificate is revoked' }
const UNKNOWN_CHAIN: Distrust = {
  problem: 'A CA is revoked, so the client certificate must be verified again',
  isTemporary: true,
}

/** Checks a certificate that a proxy has verified. Its key is unknown, so a renewed one is recognized by its name. */
export function checkProxied(certificate: CertificateInfo, revoked: RevokedKeys | null): Distrust | null {
  if (revoked === null) return null
  if (revoked.hasFingerprint(certificate.fingerprint)) return REVOKED
  if (revoked.has(certificate.issuer.key)) return REVOKED_CA
  return revoked.hasName(certificate.commonName, certificate.subject.O) ? REVOKED_NAME : null
}

/**
 * Checks the certificates that one listener has verified.
 *
 * A resumed TLS session has no chain, so the CAs of a client below an unlisted intermediate are unknown. New ticket keys
 * would not help, because a revoked client gets a ticket before it is refused. A listener that has such clients therefore
 * stops resuming sessions while a CA is revoked.
 */
export class RevokedChains {
  needsFullHandshakes = false
  readonly #onChange: () => void
  readonly #listed: () => Issuers
  #revoked: RevokedKeys | null = null
  /** Whether each listed CA is revoked or is below a revoked one. */
  readonly #verdicts = new Map<string, boolean>()

  /**
   * @param listed returns the CAs that the listener trusts
   * @param onChange is called when {@link needsFullHandshakes} has changed
   */
  constructor(listed: () => Issuers, onChange: () => void) {
    this.#listed = listed
    this.#onChange = onChange
  }

  /** Must be called when the listed CAs have changed. */
  reset(): void {
    this.#verdicts.clear()
    this.needsFullHandshakes = false
  }

  check({ key, issuer }: CertificateInfo, revoked: RevokedKeys | null): Distrust | null {
    const hasRevokedCa = revoked?.hasIssuers === true
    // A certificate that is itself listed as a CA is its own anchor.
    const isUnlisted = issuer.anchor !== (issuer.key ?? key)
    this.#requireFullHandshakes(hasRevokedCa && (isUnlisted || this.needsFullHandshakes))
    if (revoked === null) return null
    if (revoked.has(key)) return REVOKED
    if (issuer.unlisted?.some((id) => revoked.has(id)) || this.#isRevoked(issuer.anchor, revoked)) return REVOKED_CA
    return hasRevokedCa && isUnlisted && issuer.key === null ? UNKNOWN_CHAIN : null
  }

  #requireFullHandshakes(isNeeded: boolean): void {
    if (isNeeded === this.needsFullHandshakes) return
    this.needsFullHandshakes = isNeeded
    this.#onChange()
  }

  #isRevoked(anchor: string, revoked: RevokedKeys): boolean {
    if (revoked !== this.#revoked) this.#verdicts.clear()
    this.#revoked = revoked
    if (!this.#verdicts.has(anchor)) {
      // The signature also reveals a revoked root that is not listed.
      const isRevoked = (ca: Authority) =>
        revoked.has(ca.id) || (!hasSigned(ca, ca.x509) && revoked.hasSignerOf(ca.x509))
      this.#verdicts.set(anchor, revoked.has(anchor) || this.#withAncestors(anchor).some(isRevoked))
    }
    return this.#verdicts.get(anchor)!
  }

  #withAncestors(anchor: string): Authority[] {
    const { authorities } = this.#listed()
    const found = new Set(authorities.filter(({ id }) => id === anchor))
    for (const { x509 } of found) for (const parent of authorities) if (hasSigned(parent, x509)) found.add(parent)
    return [...found]
  }
}
