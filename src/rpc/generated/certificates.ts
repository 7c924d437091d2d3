// Generated from proto/flockmq/node/v1/certificates.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** Renews the certificates that FlockMQ's own CA has issued to nodes. Only nodes may call it. No private key is sent. */
export interface CertificatesRpc {
  /** Reports whether the called node has the key of a certificate's CA. */
  checkCaKey(request: CheckCaKeyRequest, call: CallContext): Promise<CheckCaKeyResponse>
  /** Signs a certificate again, with the same public key, names and lifetime. */
  renewCertificate(request: RenewCertificateRequest, call: CallContext): Promise<RenewCertificateResponse>
}

export const CERTIFICATES_PROTO: ProtoService<CertificatesRpc> = {
  name: 'flockmq.node.v1.Certificates',
  file: 'flockmq/node/v1/certificates.proto',
  methods: {
    checkCaKey: 'unary',
    renewCertificate: 'unary',
  },
}

export interface CheckCaKeyRequest {
  /** The certificate followed by its CA, in PEM format. At most 1 MiB. */
  chain: string
}

export interface CheckCaKeyResponse {
  hasKey: boolean
}

export interface RenewCertificateRequest {
  /** The certificate followed by its CA, in PEM format. At most 1 MiB. */
  chain: string
  /** The id of the calling node, which must be a current member. */
  node: string
  /** The caller's wall clock, in ms since 1970. */
  nowMs: number
}

export interface RenewCertificateResponse {
  /** The new certificate, in PEM format. */
  certificate: string
}
