import type { TlsOptions as ListenerOptions } from 'node:tls'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { tlsPolicy } from '../../base/tls-policy.ts'
import { grpc } from './library.ts'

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
 * Returns the gRPC credentials for connecting to other nodes. The certificate's host name is not verified, because
 * nodes are dialled by IP address. The peer's node id is checked instead, in the handshake that follows.
 */
export function channelCredentials(tls: TlsOptions | null): ChannelCredentials {
  if (tls === null) return grpc().ChannelCredentials.createInsecure()
  return grpc().ChannelCredentials.createSsl(tls.authority, tls.key, tls.certificate, {
    checkServerIdentity: () => undefined,
  })
}
