/** Checks a listener's TLS versions and ciphers against the OpenSSL of this process. */
import { createSecureContext } from 'node:tls'
import { isTls13Suite, TLS_VERSIONS, type TlsSettings, tlsPolicy } from '../rpc/tls/tls-policy.ts'

const CIPHERS_CHARS_MAX = 4096

/** Returns the problems of the settings. Each begins with the name of its option. */
export function checkTlsSettings({ minVersion, maxVersion, ciphers }: Required<TlsSettings>): string[] {
  const [min, max] = [TLS_VERSIONS.indexOf(minVersion), TLS_VERSIONS.indexOf(maxVersion)]
  if (min > max) return [`minVersion: ${minVersion} is above tls.maxVersion (${maxVersion})`]
  if (min < TLS_VERSIONS.indexOf('TLSv1.2') && !ciphers?.includes('@SECLEVEL=0')) {
    return [`minVersion: OpenSSL allows ${minVersion} only at security level 0; set tls.ciphers to "HIGH:@SECLEVEL=0"`]
  }
  if (ciphers === null) return []
  if (ciphers.length > CIPHERS_CHARS_MAX) return [`ciphers: must have at most ${CIPHERS_CHARS_MAX} characters`]
  // Node.js would take such a name for a suite of TLS 1.3, and no client could use it.
  const ianaName = entriesOf(ciphers).find((entry) => isTls13Suite(entry) && entry.includes('_WITH_'))
  if (ianaName !== undefined) {
    return [
      `ciphers: ${JSON.stringify(ianaName)} is an IANA name; \`openssl ciphers -stdname\` lists the name to write`,
    ]
  }
  if (!selectsCipher(ciphers)) {
    return [
      `ciphers: ${JSON.stringify(ciphers)} is malformed or selects no usable cipher; ` +
        'write the names that `openssl ciphers` prints, as in "ECDHE-RSA-AES128-GCM-SHA256:AES128-SHA" or "HIGH:@SECLEVEL=1"',
    ]
  }
  if (maxVersion !== 'TLSv1.3' && entriesOf(ciphers).every(isTls13Suite)) {
    return [`ciphers: has only suites of TLS 1.3, but tls.maxVersion is ${maxVersion}`]
  }
  return []
}

/** Returns a warning for each name that OpenSSL silently skips. It is no error, because versions differ in their ciphers. */
export function cipherWarnings(ciphers: string | null): string[] {
  if (ciphers === null || ciphers.length > CIPHERS_CHARS_MAX) return []
  return entriesOf(ciphers)
    .filter((entry) => /^\w/.test(entry) && !selectsCipher(entry))
    .map((entry) => `ciphers: ${JSON.stringify(entry)} selects no usable cipher, and is ignored`)
}

function entriesOf(ciphers: string): string[] {
  return ciphers.split(/[:, ]/).filter((entry) => entry !== '')
}

function selectsCipher(ciphers: string): boolean {
  try {
    createSecureContext({ ca: [], ...tlsPolicy(process.versions.openssl, { ciphers }) })
    return ciphers !== ''
  } catch {
    return false
  }
}
