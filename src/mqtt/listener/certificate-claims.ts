/** Applies a listener's options to the certificate of a new connection. */
import { readField } from '../../auth/identity.ts'
import { hasControlCharacters } from '../codec/index.ts'
import type { ClientTrust } from './client-trust.ts'
import type { CertificateInfo, ConnectionInfo, RejectedCertificate, TlsOptions } from './contract.ts'
import { canonicalSerial } from './crl.ts'
import { quoted } from './handshake.ts'

const CLIENT_ID_BYTES_MAX = 256

export type CertificateClaims = Pick<
  ConnectionInfo,
  'certificate' | 'certificateTenant' | 'certificateClientId' | 'rejectedCertificate'
>

/**
 * Returns what the certificate says about its client, or why the connection must be refused.
 * @param trust null if a proxy has verified the certificate
 */
export function claimsOf(
  certificate: CertificateInfo | RejectedCertificate,
  { tenantFromCert, clientIdFromCert = 'none', crl }: TlsOptions,
  trust: ClientTrust | null,
): CertificateClaims | string {
  if ('problem' in certificate) {
    const { problem, commonName, issuerKey } = certificate
    const rejectedCertificate = { problem, commonName, tenant: trust?.tenantOf(issuerKey) ?? null }
    return { certificate: null, certificateTenant: null, rejectedCertificate }
  }
  const refusal = (problem: string) => `${problem}: subject ${quoted(certificate.commonName)}`
  const distrust = trust?.check(certificate, null)
  if (distrust) return refusal(distrust.problem)
  const bound = trust?.tenantOf(certificate.issuer.key) ?? null
  const named = tenantFromCert === 'none' ? null : (readField(certificate, tenantFromCert) ?? '')
  if (bound !== null && named && named !== bound)
    return refusal(`the client certificate names tenant ${quoted(named)}, but its CA is bound to "${bound}"`)
  if (trust !== null) certificate.issuer = trust.share(certificate.issuer)
  const { key } = certificate.issuer
  if (crl && key !== null) certificate.issuance = { issuer: key, serial: canonicalSerial(certificate.serial) }
  const certificateTenant = bound ?? named
  if (clientIdFromCert === 'none') return { certificate, certificateTenant }
  const id = readField(certificate, clientIdFromCert)
  if (id === null || id.includes('\0') || hasControlCharacters(id) || Buffer.byteLength(id) > CLIENT_ID_BYTES_MAX) {
    const rule = `one field "${clientIdFromCert}" of 1 to ${CLIENT_ID_BYTES_MAX} bytes without control characters`
    return refusal(`tls.clientIdFromCert needs a client certificate with ${rule}`)
  }
  return { certificate, certificateTenant, certificateClientId: id }
}
