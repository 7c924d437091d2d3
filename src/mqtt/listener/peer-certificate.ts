/** Reads a client's certificate after its TLS handshake. The result is plain data, because it may cross processes. */
import { X509Certificate } from 'node:crypto'
import type { DetailedPeerCertificate, PeerCertificate, TLSSocket } from 'node:tls'
import { describeRejectedCertificate } from '../../rpc/tls/tls-failure.ts'
import type { CertificateInfo, CertificateIssuer, RejectedCertificate } from './contract.ts'
import { quoted } from './handshake.ts'
import { authorityOf, formatName, hasSigned, type Issuers } from './issuers.ts'

/** Maximum number of subject fields, and of alternative names, that are kept. */
const NAMES_MAX = 16
/** A longer name is omitted, because a shortened one could equal another client's. */
export const NAME_CHARS_MAX = 1_024
/** Maximum total length of the alternative names that are kept. */
const ALT_NAMES_CHARS_MAX = 2_048
/** RFC 5280 allows 40 digits. */
const SERIAL_DIGITS_MAX = 256
const INTERMEDIATES_MAX = 8

/**
 * Returns null if the client sent no certificate.
 * @param issuers the CAs against which the handshake has verified the certificate
 */
export function readPeerCertificate(
  socket: TLSSocket,
  issuers: Issuers,
  nowMs: number,
): CertificateInfo | RejectedCertificate | null {
  const peer = socket.getPeerCertificate()
  if (peer?.raw === undefined) return null
  const x509 = new X509Certificate(peer.raw)
  const key = issuers.issuerOf(x509)?.id ?? null
  const subject = subjectOf(peer)
  const commonName = subject.CN ?? ''
  const expiresAtMs = Date.parse(peer.valid_to)
  const rejected = (cause: string): RejectedCertificate => {
    const problem = `${cause}: subject ${quoted(commonName)}, issuer ${quoted(String(peer.issuer?.CN ?? ''))}`
    return { problem: problem.replaceAll(/\p{C}/gu, '?'), commonName, issuerKey: key }
  }
  if (!socket.authorized) return rejected(describeRejectedCertificate(socket.authorizationError))
  // A resumed TLS session does not verify its certificate again.
  if (!(expiresAtMs > nowMs)) return rejected(describeRejectedCertificate('CERT_HAS_EXPIRED'))
  if (peer.serialNumber.length > SERIAL_DIGITS_MAX)
    return rejected(`the serial number of the client certificate has more than ${SERIAL_DIGITS_MAX} digits`)
  const name = formatName(x509.issuer)
  const keys = key === null ? followChain(socket, x509, issuers) : { key, anchor: key }
  return {
    commonName,
    subject,
    fingerprint: peer.fingerprint256,
    key: authorityOf(x509).id,
    serial: peer.serialNumber,
    expiresAtMs,
    altNames: altNamesOf(peer),
    issuer: { name: name.length > NAME_CHARS_MAX ? '' : name, ...keys },
  }
}

/** Finds the listed CA above a certificate whose own issuer is not listed. Every signature on the way is verified. */
function followChain(socket: TLSSocket, leaf: X509Certificate, issuers: Issuers): Omit<CertificateIssuer, 'name'> {
  const pinned = issuers.authorities.find(({ x509 }) => x509.raw.equals(leaf.raw))
  if (pinned !== undefined) return { key: null, anchor: pinned.id }
  let presented: DetailedPeerCertificate | undefined = socket.getPeerCertificate(true).issuerCertificate
  let child = leaf
  const unlisted: string[] = []
  for (let depth = 0; presented !== undefined && depth < INTERMEDIATES_MAX; depth++) {
    const x509 = new X509Certificate(presented.raw)
    // `checkIssued` also fails for a key that cannot be decoded, for which `authorityOf` would throw.
    if (!x509.ca || !child.checkIssued(x509)) break
    const parent = authorityOf(x509)
    if (!hasSigned(parent, child)) break
    unlisted.push(parent.id)
    const anchor = issuers.issuerOf(x509)
    if (anchor !== null) return { key: unlisted[0]!, anchor: anchor.id, unlisted }
    child = x509
    presented = presented.issuerCertificate
  }
  return { key: null, anchor: issuers.id }
}

/** A field that occurs more than once is ambiguous and is omitted. Those that can identify a client are never crowded out. */
export function subjectOf(peer: PeerCertificate): Record<string, string> {
  const subject: Record<string, string> = {}
  for (const [index, [field, value]] of Object.entries(peer.subject ?? {}).entries()) {
    const fits = index < NAMES_MAX || field === 'CN' || field === 'O' || field === 'OU'
    if (fits && typeof value === 'string' && value.length <= NAME_CHARS_MAX) subject[field] = value
  }
  return subject
}

/** Node.js writes a name with a comma or a control character as an escaped JSON string, so the separators are unambiguous. */
function altNamesOf({ subjectaltname }: PeerCertificate): string {
  let left = ALT_NAMES_CHARS_MAX
  const names = (subjectaltname ?? '').split(', ', NAMES_MAX).filter((name) => (left -= name.length) >= 0)
  // The copy keeps a slice from retaining the whole extension.
  return Buffer.from(names.join('\n')).toString()
}
