import type { X509Certificate } from 'node:crypto'
import { SERVER_CA_NAME } from '../../rpc/tls/tls-policy.ts'
import type { PemCertificate } from './pem.ts'

/** Maximum number of certificates on the path from a certificate to its root. */
const PATH_LENGTH_MAX = 16

export function isIssuedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return (
    (certificate.issuer === issuer.subject || certificate.checkIssued(issuer)) && certificate.verify(issuer.publicKey)
  )
}

export function isSelfSigned({ x509 }: PemCertificate): boolean {
  return isIssuedBy(x509, x509)
}

export function isOwnServerCa(certificate: PemCertificate): boolean {
  return isSelfSigned(certificate) && String(certificate.x509.subject).startsWith(`CN=${SERVER_CA_NAME} `)
}

/** Returns `leaf`, its issuer, that one's issuer and so on, as far as `pool` has them. The first match is taken. */
export function pathToRoot(leaf: PemCertificate, pool: readonly PemCertificate[]): PemCertificate[] {
  const path = [leaf]
  while (path.length < PATH_LENGTH_MAX && !isSelfSigned(path.at(-1)!)) {
    const issuer = pool.find((each) => !path.includes(each) && isIssuedBy(path.at(-1)!.x509, each.x509))
    if (issuer === undefined) break
    path.push(issuer)
  }
  return path
}

/** Adds its issuers in `pool` to a single certificate, and leaves a longer chain unchanged, as OpenSSL does. */
export function completeChain(chain: PemCertificate[], pool: readonly PemCertificate[]): PemCertificate[] {
  if (chain.length !== 1) return chain
  const latestFirst = pool.toSorted((a, b) => Date.parse(b.x509.validTo) - Date.parse(a.x509.validTo))
  return pathToRoot(chain[0]!, latestFirst)
}

/**
 * Omits FlockMQ's own CA, which is in the server's file only so that clients can use that file as their CA file. Any
 * other root is sent, because clients may pin it.
 */
export function chainToSend(chain: readonly PemCertificate[]): PemCertificate[] {
  return chain.filter((each, index) => index === 0 || !isOwnServerCa(each))
}

export function joinPem(certificates: readonly PemCertificate[]): Buffer {
  return Buffer.from(certificates.map(({ text }) => `${text}\n`).join(''), 'latin1')
}
