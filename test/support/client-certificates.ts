/** Issues certificates in memory, including those that a careful CA would refuse. */
import 'reflect-metadata'
import { KeyObject, webcrypto } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import * as x509 from '@peculiar/x509'

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
const DAY_MS = 86_400_000

export interface Issued {
  cert: string
  key: string
  subject: string
  keys: webcrypto.CryptoKeyPair
}

interface Wishes {
  isCa?: boolean
  /** Negative for a certificate that has expired. */
  days?: number
  /** Certifies an existing key, as in a renewal or a cross-signature. */
  keys?: webcrypto.CryptoKeyPair
  names?: x509.JsonGeneralName[]
}

export async function issue(subject: string, issuer: Issued | null, wishes: Wishes = {}): Promise<Issued> {
  const { isCa = issuer === null, days = 2, names = [] } = wishes
  const keys = wishes.keys ?? (await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']))
  const signer = issuer ?? { subject, keys }
  const certificate = await x509.X509CertificateGenerator.create({
    subject,
    issuer: signer.subject,
    notBefore: new Date(Date.now() + (Math.min(days, 0) - 2) * DAY_MS),
    notAfter: new Date(Date.now() + days * DAY_MS),
    publicKey: keys.publicKey,
    signingKey: signer.keys.privateKey,
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(isCa),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      await x509.AuthorityKeyIdentifierExtension.create(signer.keys.publicKey),
      ...(names.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
    ],
  })
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }) as string
  return { cert: `${certificate.toString('pem')}\n`, key, subject, keys }
}

/** The self-signed certificate of a server on loopback. */
export const SERVER = await issue('CN=broker', null, { names: [{ type: 'ip', value: '127.0.0.1' }] })

/** Writes PEM blocks to a file, and returns its path. */
export function writePem(path: string, ...blocks: string[]): string {
  writeFileSync(path, blocks.join(''))
  return path
}

/** The options of a TLS client of {@link SERVER} that presents this chain. */
export function presenting(...chain: Issued[]): { host: string; ca: string; cert?: string; key?: string } {
  const own = chain[0] && { cert: chain.map(({ cert }) => cert).join(''), key: chain[0].key }
  return { host: '127.0.0.1', ca: SERVER.cert, ...own }
}
