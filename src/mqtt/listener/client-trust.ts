/**
 * Decides whether a listener still trusts a certificate that a handshake has verified, and for which tenant.
 *
 * A handshake records only which key has signed the certificate (`peer-certificate.ts`). The tenant, the CRL and the
 * removal of a CA are looked up by that key, so they apply alike to resumed TLS sessions, to handshakes in another
 * process, and to connections that are already open.
 */
import type { X509Certificate } from 'node:crypto'
import type { RevokedKeys } from '../../auth/index.ts'
import { setBounded } from '../../base/collections/bounded-map.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Credentials } from './certificates.ts'
import type { CertificateInfo, CertificateIssuer, CertificateTrust, Distrust } from './contract.ts'
import { bundleId, Issuers } from './issuers.ts'
import { parseCertificates } from './pem.ts'
import type { Revocations } from './revocations.ts'
import { RevokedChains } from './revoked-chains.ts'

/** A CA counts as removed if it is still missing after this time. A half-written file can end between two certificates. */
export const CONFIRM_MS = 10_000
const BUNDLES_MAX = 1_000
const SHARED_ISSUERS_MAX = 1_000

const REMOVED: Distrust = { problem: 'the CA of the client certificate was removed' }
const UNCERTAIN: Distrust = {
  problem: 'a CA was removed, so the client certificate must be verified again',
  isTemporary: true,
}
const UNLISTED: Distrust = {
  problem: 'the intermediate CA that issued the client certificate is not listed, which tls.tenantCas requires',
}
const OTHER_TENANT: Distrust = { problem: 'the CA of the client certificate is bound to another tenant' }

export interface ClientTrustOptions {
  listener: string
  clock: Clock
  logger: Logger
  /** Resolves with the ids of the CAs that the files hold now. Rejects if a file is unreadable or incomplete. */
  readCaIds(): Promise<ReadonlySet<string>>
  /** Is called when {@link ClientTrust.needsFullHandshakes} has changed between reloads. */
  resumptionChanged?(): void
}

export class ClientTrust implements CertificateTrust {
  generation = 0
  warning: string | null = null
  readonly #options: ClientTrustOptions
  /** The tenant of each CA, including those whose removal is not confirmed yet. */
  readonly #tenants = new Map<string, string | null>()
  /** The sets of CAs that have been in use, and from which none was removed. */
  readonly #bundles = new Map<string, ReadonlySet<string>>()
  /** The CAs that the files lack, each with the function that cancels the confirmation. */
  readonly #missing = new Map<string, () => void>()
  readonly #issuers = new Map<string, CertificateIssuer>()
  #revocations: Revocations | undefined
  #bindsTenants = false
  #ca: Buffer | null = null
  #listed: Issuers | null = null
  readonly #chains = new RevokedChains(
    () => this.#listedCas(),
    () => this.#onResumptionChange(),
  )
  #reading: Promise<ReadonlySet<string> | null> | null = null

  constructor(options: ClientTrustOptions) {
    this.#options = options
  }

  get crls(): Revocations | undefined {
    return this.#revocations
  }

  get needsFullHandshakes(): boolean {
    return this.#chains.needsFullHandshakes
  }

  use({ ca, clientCas: { tenants, warning }, revocations }: Credentials): void {
    const { listener, logger } = this.#options
    const ids = new Set(tenants.map(([id]) => id))
    for (const [id, tenant] of tenants) {
      this.#tenants.set(id, tenant)
      this.#missing.get(id)?.()
      this.#missing.delete(id)
    }
    for (const id of this.#tenants.keys()) if (!ids.has(id) && !this.#missing.has(id)) this.#confirmLater(id)
    setBounded(this.#bundles, bundleId(ids), ids, BUNDLES_MAX)
    this.#bindsTenants = tenants.some(([, tenant]) => tenant !== null)
    this.#revocations = revocations
    this.#ca = ca
    this.#listed = null
    this.#chains.reset()
    this.generation++
    const previous = this.warning
    this.warning = warning && `mqtt.listeners.${listener}.${warning}`
    if (this.warning !== null && this.warning !== previous) logger.warn({}, `Configuration: ${this.warning}`)
  }

  stop(): void {
    for (const cancel of this.#missing.values()) cancel()
    this.#missing.clear()
  }

  /** Returns the tenant to which the CA with this key is bound, or null. */
  tenantOf(key: string | null): string | null {
    return key === null ? null : (this.#tenants.get(key) ?? null)
  }

  /** Returns an equal object that the clients of one CA share, to save memory. */
  share(issuer: CertificateIssuer): CertificateIssuer {
    const key = `${issuer.key} ${issuer.anchor} ${issuer.unlisted} ${issuer.name}`
    if (!this.#issuers.has(key)) setBounded(this.#issuers, key, issuer, SHARED_ISSUERS_MAX)
    return this.#issuers.get(key)!
  }

  check({ issuer, serial }: CertificateInfo, tenant: string | null): Distrust | null {
    const { key, anchor } = issuer
    const isListed = key !== null && this.#tenants.has(key)
    if (!isListed && !this.#tenants.has(anchor) && !this.#bundles.has(anchor)) return key === null ? UNCERTAIN : REMOVED
    if (!isListed && this.#bindsTenants) return UNLISTED
    if (tenant !== null && (this.tenantOf(key) ?? tenant) !== tenant) return OTHER_TENANT
    const problem = this.#revocations?.problemOf(isListed ? key : null, serial)
    return problem ? { problem } : null
  }

  checkRevoked(certificate: CertificateInfo, revoked: RevokedKeys | null): Distrust | null {
    return this.#chains.check(certificate, revoked)
  }

  issuerOf(certificate: X509Certificate): { tenant: string | null } | null {
    const issuer = this.#listedCas().issuerOf(certificate)
    if (issuer !== null) return { tenant: this.tenantOf(issuer.id) }
    // Its issuer may be an intermediate that is not listed.
    return this.#ca === null || this.#bindsTenants ? null : { tenant: null }
  }

  #listedCas(): Issuers {
    return (this.#listed ??= new Issuers(this.#ca === null ? [] : parseCertificates(this.#ca)))
  }

  #onResumptionChange(): void {
    const { listener, logger, resumptionChanged } = this.#options
    if (this.needsFullHandshakes)
      logger.warn({ listener }, 'TLS resumption is off while a CA is revoked: list all intermediate CAs in tls.ca')
    resumptionChanged?.()
  }

  #confirmLater(id: string): void {
    const cancel = this.#options.clock.after(CONFIRM_MS, async () => {
      const ids = await (this.#reading ??= this.#read())
      this.#reading = null
      if (this.#missing.get(id) !== cancel) return
      if (ids === null || ids.has(id)) this.#confirmLater(id)
      else this.#remove(id)
    })
    this.#missing.set(id, cancel)
  }

  async #read(): Promise<ReadonlySet<string> | null> {
    const { listener, logger, readCaIds } = this.#options
    try {
      return await readCaIds()
    } catch (error) {
      logger.warn(
        { listener, error: errorMessage(error) },
        'Cannot confirm that a CA was removed: its clients stay connected',
      )
      return null
    }
  }

  #remove(id: string): void {
    const { listener, logger } = this.#options
    logger.info({ listener, tenant: this.tenantOf(id) ?? undefined }, 'A CA was removed: disconnecting its clients')
    this.#missing.delete(id)
    this.#tenants.delete(id)
    for (const [bundle, ids] of this.#bundles) if (ids.has(id)) this.#bundles.delete(bundle)
    this.generation++
  }
}
