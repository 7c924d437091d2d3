// The X.509 library needs the Reflect metadata API when it loads.
import 'reflect-metadata'
import { KeyObject, webcrypto } from 'node:crypto'
import { isIP } from 'node:net'
import {
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509CertificateGenerator,
} from '@peculiar/x509'

const DAY_MS = 24 * 3600_000
/** The longest validity that Apple's systems accept for a server certificate. */
const VALID_DAYS = 825
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

/**
 * Creates a self-signed certificate and its key, in PEM format. It is not a CA, so a client that trusts it trusts no
 * other certificate.
 * @param hosts the DNS names and IP addresses for which it is valid
 */
export async function selfSignedCertificate(hosts: readonly string[]): Promise<{ cert: string; key: string }> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify'])
  // The validity starts a day early, for devices whose clock is behind.
  const startMs = Date.now() - DAY_MS
  const certificate = await X509CertificateGenerator.createSelfSigned({
    name: 'CN=FlockMQ',
    notBefore: new Date(startMs),
    notAfter: new Date(startMs + VALID_DAYS * DAY_MS),
    signingAlgorithm: ALGORITHM,
    keys,
    extensions: [
      new BasicConstraintsExtension(false, undefined, true),
      new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth]),
      new SubjectAlternativeNameExtension(hosts.map((value) => ({ type: isIP(value) === 0 ? 'dns' : 'ip', value }))),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString()
  return { cert: `${certificate.toString('pem')}\n`, key }
}
