import type { AuthPlugin, AuthRequest, AuthResult, Permissions } from '../plugin/contract.ts'
import { type CertificateMapping, NO_CERTIFICATE_MAPPING, readClaim } from './identity.ts'

/** Permissions that allow everything. */
export const ALL_PERMISSIONS: Permissions = {
  all: true,
  publish: () => true,
  subscribe: () => true,
  receive: () => true,
}

const NO_ATTRIBUTES: Readonly<Record<string, string>> = Object.freeze({})

/**
 * Implements `auth: none`, for development. Every client is accepted and may do everything in the tenant that its user
 * name selects (`acme` for `acme/alice`, otherwise `default`). Passwords are ignored.
 */
export class NoAuth implements AuthPlugin {
  readonly name = 'none'
  readonly generation = 0
  readonly #certificates: (listener: string) => CertificateMapping
  readonly #tenantFromUser: boolean

  constructor(
    certificates: (listener: string) => CertificateMapping = () => NO_CERTIFICATE_MAPPING,
    tenantFromUser = true,
  ) {
    this.#tenantFromUser = tenantFromUser
    this.#certificates = certificates
  }

  authenticate(request: AuthRequest): AuthResult {
    const claim = readClaim(request, this.#certificates(request.listener), this.#tenantFromUser)
    if (!claim.ok) return { result: 'refused', reasonCode: 0x86, reason: claim.reason }
    const { tenant, user } = claim
    return {
      result: 'accepted',
      identity: { tenant, user: user ?? '', unverified: true, attributes: NO_ATTRIBUTES, permissions: ALL_PERMISSIONS },
    }
  }
}
