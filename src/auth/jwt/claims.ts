import type { JWTPayload } from 'jose'
import { errorMessage } from '../../base/errors.ts'
import { DEFAULT_TENANT, isTenantName, type TenantId } from '../../model/ids.ts'
import type { AuthResult } from '../../plugin/contract.ts'
import { parseUserLimits } from '../../tenant/user-limits.ts'
import { type ClaimedLogin, refused } from '../identity.ts'
import { ALL_PERMISSIONS } from '../none.ts'
import { readGrant } from '../permissions-parser.ts'
import { claimAt, textAt } from './claim-path.ts'
import type { JwtOptions } from './options.ts'

/** Builds a client's identity from the claims of a token whose signature and validity period are already verified. */
export function readIdentity(payload: JWTPayload, clientId: string, options: JwtOptions): AuthResult {
  const text = (claim: string) => textAt(payload, claim)
  const tenant = options.tenantClaim === null ? DEFAULT_TENANT : text(options.tenantClaim)
  if (tenant === null || !isTenantName(tenant))
    return refused(0x87, `the token has no valid tenant in claim "${options.tenantClaim}"`)
  const user = text(options.userClaim)
  if (user === null) return refused(0x87, `the token has no user in claim "${options.userClaim}"`)
  if (options.clientIdClaim !== null && text(options.clientIdClaim) !== clientId) {
    return refused(0x87, 'the token is for another client id')
  }
  const permissions =
    options.permissionsClaim === null
      ? ALL_PERMISSIONS
      : readGrant(claimAt(payload, options.permissionsClaim) ?? {}, { tenant, user, clientId })
  if (typeof permissions === 'string') return refused(0x87, `the permissions in the token ${permissions}`)
  const attributes: Record<string, string> = {}
  for (const claim of options.attributeClaims) {
    const value = claimAt(payload, claim)
    if (value !== undefined) attributes[claim] = typeof value === 'string' ? value : JSON.stringify(value)
  }
  const owned = options.clientIdClaim !== null && { ownsClientId: true }
  const expiresAtMs = payload.exp === undefined ? null : (payload.exp + options.clockToleranceSeconds) * 1000
  try {
    const claimed = options.limitsClaim ? claimAt(payload, options.limitsClaim) : undefined
    const limits = parseUserLimits(claimed, (problem) => new Error(problem))
    return {
      result: 'accepted',
      identity: { tenant: tenant as TenantId, user, attributes, permissions, expiresAtMs, limits, ...owned },
    }
  } catch (error) {
    return refused(0x87, `claim "${options.limitsClaim}" of the token: ${errorMessage(error)}`)
  }
}

/** Returns who the claims of an unverified token name. */
export function readClaimedLogin(payload: JWTPayload, options: JwtOptions): ClaimedLogin {
  const { tenantClaim, userClaim, clientIdClaim } = options
  return {
    tenant: tenantClaim === null ? DEFAULT_TENANT : (textAt(payload, tenantClaim) ?? ''),
    user: textAt(payload, userClaim) ?? '',
    boundClientId: clientIdClaim === null ? null : textAt(payload, clientIdClaim),
  }
}
