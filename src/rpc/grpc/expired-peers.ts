/**
 * With `rpc.tls`, a node that was off past its certificate's end can open no link, not even to have it renewed. So a
 * certificate from FlockMQ's own CA that is out of date may still connect, for the service `Certificates` only. That
 * call must prove the cluster secret.
 */
import { X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { CERTIFICATES_PROTO } from '../generated/certificates.ts'
import { SERVER_CA_NAME } from '../tls/tls-policy.ts'

const DATE_ERRORS = ['CERT_HAS_EXPIRED', 'CERT_NOT_YET_VALID']

/** Returns the CAs of a bundle whose certificates the nodes renew. */
export function renewingCasIn(bundle: Buffer): X509Certificate[] {
  const blocks = bundle.toString('latin1').match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? []
  return blocks
    .map((pem) => new X509Certificate(pem))
    .filter(({ ca, subject }) => ca && String(subject).startsWith(`CN=${SERVER_CA_NAME} `))
}

/** OpenSSL reports only the last of several errors, so the signature is verified again. */
export function needsRenewal(socket: TLSSocket, cas: readonly X509Certificate[]): boolean {
  const certificate = socket.getPeerX509Certificate()
  if (certificate === undefined || !DATE_ERRORS.includes(String(socket.authorizationError))) return false
  return cas.some((ca) => certificate.checkIssued(ca) && certificate.verify(ca.publicKey))
}

export function mayCall(socket: Socket, path: string): boolean {
  return !(socket as Partial<TLSSocket>).authorizationError || path.startsWith(`/${CERTIFICATES_PROTO.name}/`)
}
