import { randomBytes } from 'node:crypto'
import type { ConnectionOptions, TlsOptions as ListenerOptions } from 'node:tls'
import { deriveSecretKey } from '../../cluster/secret-keys.ts'
import { tlsPolicy } from '../tls/tls-policy.ts'

/**
 * PEM files for mutual TLS. The CA must be private to the cluster, because any certificate that it signed grants
 * membership.
 */
export interface TlsOptions {
  authority: Buffer
  certificate: Buffer
  key: Buffer
}

/** A certificate chain and its key, as PEM. It proves only the server's identity, and admits no node. */
export interface ServerCertificate {
  cert: Buffer
  key: Buffer
}

export interface PreSharedKey {
  identity: string
  psk: Buffer
}

export const HANDSHAKE_MS_MAX = 10_000

/** The form of a key's identity. A client that resumes a session sends its ticket in the same field. */
const IDENTITY = /^[0-9a-f]{32}$/

/** OpenSSL binds a key from `pskCallback` to SHA-256. The maximum version overrides Node's `--tls-max-v1.2`. */
const PSK_POLICY = {
  minVersion: 'TLSv1.3',
  maxVersion: 'TLSv1.3',
  ciphers: 'TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256',
} as const

/**
 * Derives an external pre-shared key for TLS 1.3 (RFC 8446, 2.2) from a cluster secret. It authenticates both sides,
 * and the ephemeral key exchange adds forward secrecy. Unlike a derived certificate, it has no validity period, and
 * gives an unauthenticated client nothing to test guesses against. The identity is public: it selects the key during a
 * rotation.
 */
export async function preSharedKeyOf(secret: string): Promise<PreSharedKey> {
  const identity = await deriveSecretKey(secret, 'rpc tls identity')
  const key = await deriveSecretKey(secret, 'rpc tls psk')
  return { identity: identity.export().toString('hex', 0, 16), psk: key.export() }
}

/**
 * Returns the options of a TLS server that accepts the certificates of `tls`, and each of `keys`.
 * @param own the certificate for clients without a key, if `tls` is null
 */
export function listenerTls(
  tls: TlsOptions | null,
  keys: readonly PreSharedKey[],
  own: ServerCertificate | null = null,
): ListenerOptions {
  const options: ListenerOptions = {
    // Node.js would demand a certificate even from a client with a key. A port with keys also accepts plain text, and
    // checks the secret or a token after the handshake.
    requestCert: tls !== null && keys.length === 0,
    rejectUnauthorized: true,
    handshakeTimeout: HANDSHAKE_MS_MAX,
    ALPNProtocols: ['h2'],
    ...tlsPolicy(process.versions.openssl),
    ...(tls === null ? { ...PSK_POLICY, ...own } : { ca: tls.authority, cert: tls.certificate, key: tls.key }),
  }
  // A node with another secret gets a key that fails. With the certificate, it would report that as the cause instead.
  const unknown = (id: string) => (own !== null && IDENTITY.test(id) ? randomBytes(32) : null)
  if (keys.length > 0) {
    options.pskCallback = (_socket, id) => keys.find(({ identity }) => identity === id)?.psk ?? unknown(id)
  }
  return options
}

/**
 * Returns the options for dialling with `rpc.tls`. Nodes are dialled by IP address, so the server name is a placeholder
 * and is not verified. The peer's node id is checked instead, in the handshake that follows.
 */
export function certificateClientTls({ authority: ca, certificate: cert, key }: TlsOptions): ConnectionOptions {
  return { ca, cert, key, servername: 'flockmq', checkServerIdentity: () => undefined }
}

/** Returns the options for dialling with the key of a cluster secret. */
export function secretClientTls(key: PreSharedKey): ConnectionOptions {
  return {
    pskCallback: () => key,
    // A server may ignore the key and present a certificate instead. None is trusted.
    ca: [],
    checkServerIdentity: () => new Error('the server did not prove that it knows cluster.secret'),
    ...tlsPolicy(process.versions.openssl),
    ...PSK_POLICY,
  }
}
