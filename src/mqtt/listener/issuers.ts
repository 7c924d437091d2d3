/** Finds the CA of a certificate. A CA is identified by its key, because any CA can give another one any name. */
import { createHash, type KeyObject, type X509Certificate } from 'node:crypto'

export interface Authority {
  /** A digest of the CA's public key. It stays the same when the CA's certificate is renewed. */
  id: string
  key: KeyObject
  x509: X509Certificate
}

/** A set of CAs. */
export class Issuers {
  readonly authorities: readonly Authority[]
  /** See {@link bundleId}. */
  readonly id: string

  constructor(certificates: readonly { x509: X509Certificate }[]) {
    this.authorities = certificates.map(({ x509 }) => authorityOf(x509))
    this.id = bundleId(this.authorities.map(({ id }) => id))
  }

  /** Returns the CA whose key has signed the certificate, or null. */
  issuerOf(certificate: X509Certificate): Authority | null {
    return this.authorities.find((authority) => hasSigned(authority, certificate)) ?? null
  }
}

export function authorityOf(x509: X509Certificate): Authority {
  const key = x509.publicKey
  return { id: digest(key.export({ type: 'spki', format: 'der' })), key, x509 }
}

export function hasSigned({ x509, key }: Authority, certificate: X509Certificate): boolean {
  return certificate.checkIssued(x509) && certificate.verify(key)
}

/** Identifies a set of CAs by their ids, in any order. */
export function bundleId(ids: Iterable<string>): string {
  return digest([...new Set(ids)].sort().join())
}

/** Puts a subject or issuer on one line. Node.js has already escaped its commas and control characters. */
export function formatName(name: string | undefined): string {
  return (name ?? '').replaceAll('\n', ', ')
}

function digest(data: string | Buffer): string {
  return createHash('sha256').update(data).digest('base64url')
}
