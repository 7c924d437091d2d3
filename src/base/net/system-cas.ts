import { existsSync, statSync } from 'node:fs'
import { rootCertificates } from 'node:tls'
import { PEM_BYTES_MAX, withoutStalling } from '../io/bounded-read.ts'
import { readTextFileSync } from '../io/text-file.ts'
import type { HttpEnvironment } from './http-client.ts'

/** The CA bundles of Debian and Alpine, Red Hat, SUSE, and macOS and the BSDs. */
const BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/ssl/cert.pem',
]
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

/** The last result, and the paths and modification times of the files that it came from. */
let cached = { versions: '', pem: '' }

/**
 * Returns the CA certificates that a TLS client trusts by default, as PEM: those of the system, those bundled with
 * Node.js, and `NODE_EXTRA_CA_CERTS`. An unreadable file is skipped.
 *
 * `tls.getCACertificates` does not fit: it keeps trusting a CA that was removed, and adds all of `/etc/ssl/certs` to
 * `SSL_CERT_FILE`.
 */
export function systemCas(variables: HttpEnvironment['variables']): string {
  const { SSL_CERT_FILE = '', NODE_EXTRA_CA_CERTS = '' } = variables
  const bundle = [SSL_CERT_FILE, ...BUNDLES].find((path) => existsSync(path)) ?? ''
  const files = [bundle, NODE_EXTRA_CA_CERTS].filter((path) => existsSync(path))
  const versions = JSON.stringify(files.map((path) => [path, statSync(path).mtimeMs]))
  if (versions === cached.versions) return cached.pem
  const certificates = [...rootCertificates, ...files.flatMap(readBundle)]
  // Most certificates are in both lists, and parsing them is the main cost of a TLS context.
  const distinct = new Map(certificates.map((pem) => [pem.replaceAll('\n', ''), pem]))
  cached = { versions, pem: [...distinct.values()].join('\n') }
  return cached.pem
}

function readBundle(path: string): string[] {
  try {
    return withoutStalling(() => readTextFileSync(path, PEM_BYTES_MAX)).match(CERTIFICATE) ?? []
  } catch {
    return []
  }
}
