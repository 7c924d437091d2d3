/** What every port of a node that speaks TLS agrees to. */

/** The first is taken where the server chooses. */
const CURVES = 'X25519:P-256:X448:P-384:P-521'
/** Against quantum computers, as cheap as a curve. With `?`, a provider that lacks it is no error. */
const HYBRID = '?X25519MLKEM768'

/**
 * Options of a TLS server; `setSecureContext` forgets them unless they are given again.
 *
 * The client chooses the group of the key exchange, and the server computes in it before it knows who that is. OpenSSL offers
 * finite fields too (RFC 7919), where one hello holds the thread for 150 ms (CVE-2002-20001); the dearest curve takes 7.
 *
 * @param openssl its version, such as `3.0.19`
 */
export function tlsPolicy(openssl: string): { minVersion: 'TLSv1.2'; ecdhCurve: string } {
  const [major = 0, minor = 0] = openssl.split('.').map(Number)
  const knowsHybrid = major > 3 || (major === 3 && minor >= 5)
  return { minVersion: 'TLSv1.2', ecdhCurve: knowsHybrid ? `${HYBRID}:${CURVES}` : CURVES }
}
