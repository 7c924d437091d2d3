import type { JWTPayload } from 'jose'
import { errorMessage } from '../../base/errors.ts'
import { DEFAULT_TENANT, isTenantName, type TenantId } from '../../domain/ids.ts'
import type { AuthResult, Permissions } from '../../plugin/contract.ts'
import { parseUserLimits, type UserLimits } from '../../tenant/user-limits.ts'
import { DEFAULT_ROLE, isRecordName } from '../builtin/records.ts'
import { type ClaimedLogin, refused } from '../identity.ts'
import type { LoginIdentity } from '../login-origin.ts'
import { readGrant } from '../permissions-parser.ts'
import { claimAt, namesAt, textAt } from './claim-path.ts'
import { type SigningKey, signedBy } from './key-revocation.ts'
import type { JwtOptions } from './options.ts'
import type { TokenRoles } from './token-roles.ts'

/** Sessions and wills store a token's roles. Microsoft Entra ID puts up to 200 groups of 36 characters into a token. */
const ROLES_MAX = 256
const ROLE_BYTES_MAX = 8192

const ROLES_NOT_LOADED = refused(0x88, 'this node has not received the user roles of the cluster yet')

/**
 * Builds a client's identity from the claims of a token whose signature and validity period are already verified.
 * @param signer the public key that signed it
 */
export function readIdentity(
  payload: JWTPayload,
  clientId: string,
  options: JwtOptions,
  roles: TokenRoles,
  signer?: SigningKey,
): AuthResult {
  const text = (claim: string) => textAt(payload, claim)
  const tenant = options.tenantClaim === null ? DEFAULT_TENANT : text(options.tenantClaim)
  if (tenant === null || !isTenantName(tenant))
    return refused(0x87, `the token has no valid tenant in claim "${options.tenantClaim}"`)
  const user = text(options.userClaim)
  if (user === null) return refused(0x87, `the token has no user in claim "${options.userClaim}"`)
  if (options.clientIdClaim !== null && text(options.clientIdClaim) !== clientId) {
    return refused(0x87, 'the token is for another client id')
  }
  const attributes: Record<string, string> = {}
  for (const claim of options.attributeClaims) {
    const value = claimAt(payload, claim)
    if (value !== undefined) attributes[claim] = typeof value === 'string' ? value : JSON.stringify(value)
  }
  const owned = options.clientIdClaim !== null && { ownsClientId: true }
  const expiresAtMs = payload.exp === undefined ? null : (payload.exp + options.clockToleranceSeconds) * 1000
  let limits: UserLimits | undefined
  try {
    const claimed = options.limitsClaim ? claimAt(payload, options.limitsClaim) : undefined
    limits = parseUserLimits(claimed, (problem) => new Error(problem))
  } catch (error) {
    return refused(0x87, `claim "${options.limitsClaim}" of the token: ${errorMessage(error)}`)
  }
  const subject = { tenant: tenant as TenantId, user, clientId }
  const accept = (permissions: Permissions, tokenRoles?: readonly string[]): AuthResult => {
    const identity: LoginIdentity = {
      tenant: subject.tenant,
      user,
      attributes,
      permissions,
      expiresAtMs,
      limits,
      tokenRoles,
      ...owned,
    }
    return { result: 'accepted', identity }
  }

  const grant = options.permissionsClaim === null ? null : (claimAt(payload, options.permissionsClaim) ?? null)
  if (grant !== null) {
    const permissions = readGrant(grant, subject)
    if (typeof permissions === 'string') return refused(0x87, `the permissions in the token ${permissions}`)
    return accept(signer ? signedBy(signer, permissions) : permissions)
  }
  const names = options.rolesClaim === null ? [] : namesAt(payload, options.rolesClaim)
  if (names.length > ROLES_MAX || Buffer.byteLength(names.join('')) > ROLE_BYTES_MAX) {
    return refused(
      0x87,
      `claim "${options.rolesClaim}" of the token has more than ${ROLES_MAX} names or ${ROLE_BYTES_MAX} bytes`,
    )
  }
  // Issuers list roles in no particular order, but each limit comes from the first role that has it.
  const tokenRoles = names.length === 0 ? [DEFAULT_ROLE] : [...new Set(names)].filter(isRecordName).sort()
  const lacksPermissions = options.permissionsClaim !== null
  const permissions = roles.permissionsOf(subject, tokenRoles, { limits, signer, lacksPermissions })
  return permissions === undefined ? ROLES_NOT_LOADED : accept(permissions, tokenRoles)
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
