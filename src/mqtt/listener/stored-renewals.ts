/**
 * A node stores the certificate to serve in its data directory if that is not the one in the configured file. It is
 * named after the certificate that it replaces, so a new file takes effect. The node's main process makes the choice.
 */
import { join } from 'node:path'
import { PEM_BYTES_MAX, readRegularFile } from '../../base/io/bounded-read.ts'
import { isIssuedBy, isOwnServerCa, pathToRoot } from './certificate-chain.ts'
import { type PemCertificate, parseCertificates } from './pem.ts'

/** A node's certificate from a CA that FlockMQ has created. */
export interface OwnCertificate {
  leaf: PemCertificate
  ca: PemCertificate
}

/** Returns null unless the first certificate is from FlockMQ's CA for servers, and that CA follows it. */
export function ownCertificateIn(pem: Buffer): OwnCertificate | null {
  const chain = parseCertificates(pem)
  const [leaf] = chain
  if (leaf === undefined || leaf.x509.ca) return null
  const [, ca] = pathToRoot(leaf, chain)
  return ca !== undefined && isOwnServerCa(ca) ? { leaf, ca } : null
}

export function isRenewalOf({ x509 }: PemCertificate, { leaf, ca }: OwnCertificate): boolean {
  return x509.publicKey.equals(leaf.x509.publicKey) && isIssuedBy(x509, ca.x509)
}

export function renewalsDirectory(dataPath: string): string {
  return join(dataPath, 'certificates')
}

export function renewalPath(directory: string, { leaf }: OwnCertificate): string {
  return join(directory, `${idOf(leaf)}.pem`)
}

export function idOf({ x509 }: PemCertificate): string {
  return x509.fingerprint256.replaceAll(':', '').toLowerCase()
}

/** Returns a certificate's file with its stored renewal, if there is one. */
export async function withStoredRenewal(file: Buffer, directory: string): Promise<Buffer> {
  try {
    const own = ownCertificateIn(file)
    if (own === null) return file
    const [renewal] = parseCertificates(await readRegularFile(renewalPath(directory, own), PEM_BYTES_MAX))
    return renewal !== undefined && isRenewalOf(renewal, own) ? withRenewal(file, own, renewal) : file
  } catch {
    // A missing or damaged renewal is stored again. A damaged `file` is reported when it is loaded.
    return file
  }
}

/** Replaces the certificate, and keeps all other bytes of its file. */
export function withRenewal(file: Buffer, { leaf }: OwnCertificate, renewal: PemCertificate): Buffer {
  return Buffer.from(file.toString('latin1').replace(leaf.text, renewal.text), 'latin1')
}
