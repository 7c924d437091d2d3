import type { TlsOptions as ListenerOptions } from 'node:tls'
import { ChannelCredentials } from '@grpc/grpc-js'
import { tlsPolicy } from '../../base/tls-policy.ts'

/**
 * PEM files for mutual TLS. The CA must be private to the cluster, because any certificate that it signed grants
 * membership.
 */
export interface TlsOptions {
  authority: Buffer
  certificate: Buffer
  key: Buffer
}

const HANDSHAKE_MS_MAX = 10_000

export function listenerTls(tls: TlsOptions): ListenerOptions {
  return {
    ca: tls.authority,
    cert: tls.certificate,
    key: tls.key,
    requestCert: true,
    rejectUnauthorized: true,
    ...tlsPolicy(process.versions.openssl),
    handshakeTimeout: HANDSHAKE_MS_MAX,
    ALPNProtocols: ['h2'],
  }
}

/**
 * Returns the client credentials. The host name is not verified: peers are dialled by IP address, and the link
 * handshake checks the node id.
 */
export function channelCredentials(tls: TlsOptions | null): ChannelCredentials {
  if (tls === null) return ChannelCredentials.createInsecure()
  return ChannelCredentials.createSsl(tls.authority, tls.key, tls.certificate, {
    checkServerIdentity: () => undefined,
  })
}
