import { readField } from '../../auth/identity.ts'
import { type ClientAuth, loginReader } from '../../auth/index.ts'
import { formatUnixMs } from '../../base/time/clock.ts'
import type { AuthRequest, AuthResult, ClientCertificate, ExtendedAuthResult } from '../../plugin/contract.ts'
import { hasToken } from '../../rpc/access/token-masking.ts'
import { type Connect, REASON } from '../codec/index.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import { isClientId } from '../session/negotiate.ts'

/** Builds the request for the authenticator from a CONNECT packet. */
export function toAuthRequest(packet: Connect, clientId: string, info: ConnectionInfo): AuthRequest {
  return {
    protocol: packet.version,
    clientId,
    username: packet.username,
    password: packet.password,
    address: info.remoteAddress,
    listener: info.listener,
    certificate: toClientCertificate(info),
    userProperties: packet.properties.userProperties ?? [],
  }
}

/** Describes a connection's certificate to an auth provider. */
export function toClientCertificate({ certificate, certificateTenant }: ConnectionInfo): ClientCertificate | null {
  if (certificate === null) return null
  const { commonName, subject, fingerprint, issuer, serial, altNames, expiresAtMs, issuance } = certificate
  const result: ClientCertificate = { commonName, subject, fingerprint, ...(issuance && { issuance }) }
  if (certificateTenant) result.tenant = certificateTenant
  // A proxy reports none of the remaining fields.
  if (expiresAtMs === null) return result
  result.issuer = issuer.name
  result.altNames = altNames === '' ? [] : altNames.split('\n')
  result.serial = serial
  result.expiresAt = formatUnixMs(expiresAtMs)
  return result
}

/**
 * Returns the id that the listener imposes on a client, if any. A user's name is not verified yet, so {@link applyListener}
 * checks it after the login. A token must not become an id, because rules and ACLs pass ids on.
 */
export function imposedClientId(
  { certificateClientId, clientIdFromUser }: ConnectionInfo,
  auth: Pick<ClientAuth, 'claimedLogin' | 'tenantFromUser'>,
  requestOf: () => AuthRequest,
): string | undefined {
  if (certificateClientId !== undefined || clientIdFromUser === undefined) return certificateClientId
  const request = requestOf()
  const { userFromCert = 'none' } = clientIdFromUser
  const name =
    (request.certificate !== null && userFromCert !== 'none' ? readField(request.certificate, userFromCert) : null) ??
    (auth.claimedLogin?.(request) ?? loginReader(auth.tenantFromUser)(request.username ?? '')).user
  return isClientId(name) && !hasToken(name) ? name : undefined
}

/**
 * Applies the client's certificate and the listener's `clientIdFromUser` to the result of any auth provider. A token or
 * webhook cannot override the certificate's tenant, a client owns the id from it, and a refusal says why it did not count.
 */
export function applyListener<Result extends AuthResult | ExtendedAuthResult>(
  result: Result,
  { certificateTenant, certificateClientId, rejectedCertificate, clientIdFromUser }: ConnectionInfo,
  clientId: string,
): Result | Extract<AuthResult, { result: 'refused' }> {
  if (result.result === 'refused' && rejectedCertificate !== undefined) {
    const { reasonCode, reason } = result
    const isDenied = reasonCode === REASON.BAD_USER_NAME_OR_PASSWORD || reasonCode === REASON.NOT_AUTHORIZED
    if (isDenied)
      return { result: 'refused', reasonCode, reason: `${rejectedCertificate.problem}; without it: ${reason}` }
  }
  if (result.result !== 'accepted') return result
  if (certificateTenant !== null && result.identity.tenant !== certificateTenant) {
    const reason = 'The client certificate belongs to a different tenant than the credentials'
    return { result: 'refused', reasonCode: REASON.NOT_AUTHORIZED, reason }
  }
  if (clientIdFromUser !== undefined && result.identity.user !== clientId) {
    const reason = 'This listener needs a user name that can be the client id (clientIdFromUser)'
    return { result: 'refused', reasonCode: REASON.NOT_AUTHORIZED, reason }
  }
  if (certificateClientId === undefined) return result
  const { ownsClientId: _, ...identity } = result.identity
  return { ...result, identity: { ownsClientId: true, ...identity } }
}
