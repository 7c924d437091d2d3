/** The protocol versions, ciphers, key exchange groups and limits of a node's TLS servers. */

export const TLS_VERSIONS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'] as const
type TlsVersion = (typeof TLS_VERSIONS)[number]

/** The longest lifetime of a session ticket that TLS 1.3 allows (RFC 8446, 4.6.1). */
export const RESUMPTION_SECONDS_MAX = 7 * 86_400
/** A shorter cluster secret is not used for session tickets, because any client can test guesses against its ticket. */
export const TICKET_SECRET_LENGTH_MIN = 32

/** The part of the policy that a listener can change. */
export interface TlsSettings {
  minVersion?: TlsVersion
  maxVersion?: TlsVersion
  /** An OpenSSL cipher list, or null for that of Node.js. */
  ciphers?: string | null
}

interface TlsPolicy {
  minVersion: TlsVersion
  maxVersion?: TlsVersion
  ciphers?: string
  ecdhCurve: string
}

/** Elliptic curves, in the server's order of preference. */
const CURVES = 'X25519:P-256:X448:P-384:P-521'
/**
 * The TLS group for post-quantum hybrid key exchange, which costs about as much as an elliptic curve. The `?` makes
 * OpenSSL skip the group if it is unsupported.
 */
const HYBRID = '?X25519MLKEM768'

/**
 * Returns the options for a TLS server. Pass them to `setSecureContext` too, which otherwise resets them.
 *
 * The options restrict the key exchange groups, because an unauthenticated client can make the server compute in any
 * allowed group. OpenSSL allows finite-field groups (RFC 7919) by default, and with those one ClientHello blocks the
 * thread for 150 ms (CVE-2002-20001). The slowest elliptic curve allowed here takes 7 ms.
 *
 * @param openssl the OpenSSL version, such as `3.0.19`
 */
export function tlsPolicy(
  openssl: string,
  { minVersion = 'TLSv1.2', maxVersion, ciphers }: TlsSettings = {},
): TlsPolicy {
  const [major = 0, minor = 0] = openssl.split('.').map(Number)
  const knowsHybrid = major > 3 || (major === 3 && minor >= 5)
  const policy: TlsPolicy = { minVersion, ecdhCurve: knowsHybrid ? `${HYBRID}:${CURVES}` : CURVES }
  // Without a lower maximum, Node's own applies, which `--tls-max-v1.2` changes.
  if (maxVersion !== undefined && maxVersion !== 'TLSv1.3') policy.maxVersion = maxVersion
  if (ciphers) policy.ciphers = withoutNullCiphers(ciphers)
  return policy
}

/** Whether Node.js takes an entry of a cipher list for a suite of TLS 1.3. */
export function isTls13Suite(entry: string): boolean {
  return /^!?TLS_/.test(entry)
}

/** Excludes the ciphers without authentication or encryption. Even `HIGH` includes the former. */
function withoutNullCiphers(ciphers: string): string {
  return ciphers.split(':').every((entry) => entry === '' || isTls13Suite(entry)) ? ciphers : `${ciphers}:!aNULL:!eNULL`
}

/** The name of every CA for servers that FlockMQ creates begins with this. */
export const SERVER_CA_NAME = 'FlockMQ server CA'
