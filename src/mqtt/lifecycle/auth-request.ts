import type { AuthRequest, AuthResult, ExtendedAuthResult } from '../../plugin/index.ts'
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
    certificate: info.certificate,
    userProperties: packet.properties.userProperties ?? [],
  }
}

/**
 * Refuses an identity whose tenant differs from the tenant in the client certificate, so that a token or webhook cannot
 * override it.
 */
export function checkCertificateTenant<Result extends AuthResult | ExtendedAuthResult>(
  result: Result,
  { certificateTenant }: ConnectionInfo,
): Result | Extract<AuthResult, { result: 'refused' }> {
  if (result.result !== 'accepted' || certificateTenant === null) return result
  if (result.identity.tenant === certificateTenant) return result
  const reason = 'The client certificate belongs to a different tenant than the credentials'
  return { result: 'refused', reasonCode: REASON.NOT_AUTHORIZED, reason }
}
