import { formatUnixMs } from '../../base/time/clock.ts'
import type { AuthRequest, AuthResult, ClientCertificate, ExtendedAuthResult } from '../../plugin/contract.ts'
import { type Connect, REASON } from '../codec/index.ts'
import type { ConnectionInfo } from '../listener/index.ts'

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
 * Applies the client's certificate to the result of any auth provider. A token or webhook cannot override its tenant, a
 * client owns the id from it, and a refusal says why it did not count.
 */
export function applyCertificate<Result extends AuthResult | ExtendedAuthResult>(
  result: Result,
  { certificateTenant, certificateClientId, rejectedCertificate }: ConnectionInfo,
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
  if (certificateClientId === undefined) return result
  const { ownsClientId: _, ...identity } = result.identity
  return { ...result, identity: { ownsClientId: true, ...identity } }
}
