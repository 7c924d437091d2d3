/** The default names of the certificate files, which `flockmq init` and `flockmq certs` share. */
export const CERTIFICATE_FILES = { serverCa: 'tls-ca.pem', deviceCa: 'device-ca.pem', server: 'tls-cert.pem' } as const

/** Returns the file with a certificate's key: `n1-key.pem` for `n1.pem`, and `tls-key.pem` for `tls-cert.pem`. */
export function keyFileOf(certificateFile: string): string {
  return `${certificateFile.replace(/(-cert)?\.(pem|crt)$/, '')}-key.pem`
}
