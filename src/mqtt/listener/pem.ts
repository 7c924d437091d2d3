import { X509Certificate } from 'node:crypto'

/** One certificate of a PEM file. */
export interface PemCertificate {
  /** The certificate's PEM block, exactly as it is in the file. */
  text: string
  x509: X509Certificate
}

const BEGIN = /(?=-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----)/
const BLOCK = /^-----BEGIN ([A-Z0-9 ]+)-----[^-]*-----END \1-----/
/**
 * The bytes that are appended to a certificate to make OpenSSL trust it for TLS servers and clients. In DER: SEQUENCE {
 * SEQUENCE { id-kp-serverAuth, id-kp-clientAuth } }.
 */
const TRUSTED_FOR_TLS = Buffer.from('3016301406082b0601050507030106082b06010505070302', 'hex')

/**
 * Returns the certificates of a PEM file in order, ignoring other content such as a private key. Throws if one is truncated or
 * damaged, because OpenSSL would silently ignore that CA certificate and all that follow it.
 */
export function parseCertificates(pem: Buffer): PemCertificate[] {
  const parts = pem.toString('latin1').split(BEGIN)
  return parts
    .filter((part) => part.search(BEGIN) === 0)
    .map((part, index) => {
      const text = BLOCK.exec(part)?.[0] ?? ''
      try {
        return { text, x509: new X509Certificate(text) }
      } catch (cause) {
        throw new Error(`certificate ${index + 1} is truncated or damaged`, { cause })
      }
    })
}

/**
 * Returns a CA bundle in which an intermediate CA is trusted even if the bundle lacks its root. The root itself, and
 * the other CAs that it has signed, stay untrusted.
 *
 * OpenSSL accepts a chain only if it ends at a self-signed certificate or at one that is explicitly marked as trusted.
 * So this adds that mark, as `openssl x509 -addtrust` does. Node's option `allowPartialTrustChain` would do instead,
 * but `tls.Server` and grpc-js do not pass it on.
 */
export function withTrustAnchors(certificates: readonly PemCertificate[]): Buffer {
  const blocks = certificates.map(({ text, x509 }) => {
    const hasIssuer = certificates.some((issuer) => x509.checkIssued(issuer.x509) && x509.verify(issuer.x509.publicKey))
    if (hasIssuer || !x509.ca || text.startsWith('-----BEGIN TRUSTED')) return text
    const lines = Buffer.concat([x509.raw, TRUSTED_FOR_TLS])
      .toString('base64')
      .match(/.{1,64}/g)!
    return ['-----BEGIN TRUSTED CERTIFICATE-----', ...lines, '-----END TRUSTED CERTIFICATE-----'].join('\n')
  })
  return Buffer.from(`${blocks.join('\n')}\n`, 'latin1')
}

/**
 * Returns the earliest expiry of the certificates, in milliseconds since 1970. If several have the same subject, as
 * after a renewal, only the one that expires last counts.
 */
export function earliestExpiryMs(certificates: readonly PemCertificate[]): number {
  const bySubject = new Map<string, number>()
  for (const { x509 } of certificates) {
    bySubject.set(x509.subject, Math.max(bySubject.get(x509.subject) ?? 0, Date.parse(x509.validTo)))
  }
  return Math.min(...bySubject.values())
}
