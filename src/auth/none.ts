import { BrokerError } from '../base/errors.ts'
import { isLoopback } from '../base/io/loopback.ts'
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
      identity: { tenant, user: user ?? '', attributes: NO_ATTRIBUTES, permissions: ALL_PERMISSIONS },
    }
  }
}

export interface ListenerAddress {
  name: string
  type: string
  host: string
}

/**
 * Throws if `auth: none` would accept clients from other machines, unless the configuration allows that. The node calls
 * it before it opens any listener.
 */
export function checkAnonymousBeyondLoopback(listeners: readonly ListenerAddress[], allowed: boolean): void {
  if (allowed) return
  const open = listeners.filter((listener) => listener.type !== 'unix' && !isLoopback(listener.host))
  if (open.length === 0) return
  const names = open.map(({ name, host }) => `"${name}" on ${host}`).join(', ')
  throw new BrokerError(
    'CONFIG_INVALID',
    `Cannot open listener ${names} with auth "none": anyone on the network would have full access. ` +
      'Use auth "file", listen on 127.0.0.1, or set plugins.authNone.beyondLoopback: true',
  )
}
