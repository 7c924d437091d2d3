/** The TLS protocol versions and key exchange groups that all TLS listeners of a node accept. */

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
export function tlsPolicy(openssl: string): { minVersion: 'TLSv1.2'; ecdhCurve: string } {
  const [major = 0, minor = 0] = openssl.split('.').map(Number)
  const knowsHybrid = major > 3 || (major === 3 && minor >= 5)
  return { minVersion: 'TLSv1.2', ecdhCurve: knowsHybrid ? `${HYBRID}:${CURVES}` : CURVES }
}
