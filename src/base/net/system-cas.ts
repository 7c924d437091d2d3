import { getCACertificates } from 'node:tls'

/**
 * Returns the CA certificates that a TLS client trusts by default, as PEM: those of the system, those bundled with
 * Node.js, and `NODE_EXTRA_CA_CERTS`. Node.js reads them once per process.
 */
export function systemCas(): string {
  // Most certificates are in both lists, and parsing them is the main cost of a TLS context.
  return [...new Set([...getCACertificates('default'), ...getCACertificates('system')])].join('\n')
}
