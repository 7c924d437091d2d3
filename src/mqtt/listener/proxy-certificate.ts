/** Reads the client certificate that a proxy reports in a PROXY version 2 header (section 2.2.6). Pure, and never throws. */
import { isUtf8 } from 'node:buffer'
import type { CertificateInfo, CertificateIssuer, RejectedCertificate } from './contract.ts'
import { quoted } from './handshake.ts'
import { NAME_CHARS_MAX } from './peer-certificate.ts'
import { type ProxyTlv, readTlvs } from './proxy-protocol.ts'

const TLV_UNIQUE_ID = 0x05
const TLV_SSL = 0x20
const TLV_SSL_CN = 0x22
/** The SSL field starts with a byte of flags, and four bytes with the result of the verification. */
const SSL_HEADER_BYTES = 5
const USES_TLS = 0x01
/** The certificate was sent on this connection, or earlier in its TLS session. */
const HAS_CERTIFICATE = 0x02 | 0x04
/** HAProxy passes on OpenSSL's error number. */
const X509_V_ERR_CERT_HAS_EXPIRED = 10
const UNIQUE_ID_BYTES_MAX = 128
/** HAProxy shortens a long unique id silently, which could turn one tenant's name into another's. */
const END = '&end'

const UNKNOWN_ISSUER: CertificateIssuer = { name: '', key: null, anchor: '' }

/**
 * Returns null if the client sent no certificate.
 * @param hasFields true if the unique id holds further fields, because the protocol itself has only the common name
 */
export function readProxyCertificate(
  tlvs: readonly ProxyTlv[],
  hasFields: boolean,
): CertificateInfo | RejectedCertificate | null {
  const [ssl, repeated] = valuesOf(tlvs, TLV_SSL)
  if (ssl === undefined) return null
  const parts = readTlvs(ssl, SSL_HEADER_BYTES, ssl.length)
  if (repeated !== undefined || ssl.length < SSL_HEADER_BYTES || typeof parts === 'string')
    return rejected('the SSL field of the PROXY header is malformed')
  if ((ssl[0]! & USES_TLS) === 0 || (ssl[0]! & HAS_CERTIFICATE) === 0) return null
  const commonName = textOf(parts, TLV_SSL_CN, NAME_CHARS_MAX)
  const error = ssl.readUInt32BE(1)
  if (error !== 0) {
    const cause = error === X509_V_ERR_CERT_HAS_EXPIRED ? 'CERT_HAS_EXPIRED' : `error ${error}`
    return rejected(`the client certificate failed verification at the proxy (${cause})`, commonName)
  }
  if (commonName === '') return rejected('the proxy sent no usable common name of the client certificate')
  const text = hasFields ? textOf(tlvs, TLV_UNIQUE_ID, UNIQUE_ID_BYTES_MAX) : END
  if (!text.endsWith(END)) {
    const problem = `the unique id of the PROXY header must end with "${END}" within ${UNIQUE_ID_BYTES_MAX} bytes`
    return rejected(problem, commonName)
  }
  const subject: Record<string, string> = {}
  let fingerprint = ''
  let issuer = UNKNOWN_ISSUER
  const fields = new URLSearchParams(text.slice(0, -END.length))
  for (const [name, value] of fields) {
    const isValid = name === 'O' || name === 'OU' || ((name === 'sha256' || name === 'ca') && /^[\w-]{43}$/.test(value))
    if (!isValid || fields.getAll(name).length > 1)
      return rejected(
        'the unique id of the PROXY header may hold only O, OU, sha256 and ca (both base64url), once each',
        commonName,
      )
    if (name === 'sha256') fingerprint = formatFingerprint(Buffer.from(value, 'base64url'))
    else if (name === 'ca') issuer = { name: '', key: value, anchor: value }
    // HAProxy writes a dash for a field that the certificate lacks.
    else if (value !== '' && value !== '-') subject[name] = value
  }
  subject.CN = commonName
  return { commonName, subject, fingerprint, serial: '', expiresAtMs: null, altNames: '', issuer }
}

function rejected(cause: string, commonName = ''): RejectedCertificate {
  return { problem: commonName === '' ? cause : `${cause}: subject ${quoted(commonName)}`, commonName, issuerKey: null }
}

function valuesOf(tlvs: readonly ProxyTlv[], wanted: number): Buffer[] {
  return tlvs.filter(({ type }) => type === wanted).map(({ value }) => value)
}

/** Returns '' unless the field occurs once, and is UTF-8 without control characters. */
function textOf(tlvs: readonly ProxyTlv[], type: number, bytesMax: number): string {
  const [value, repeated] = valuesOf(tlvs, type)
  if (value === undefined || repeated !== undefined || value.length > bytesMax || !isUtf8(value)) return ''
  const text = value.toString()
  return /\p{Cc}/u.test(text) ? '' : text
}

function formatFingerprint(digest: Buffer): string {
  return digest.toString('hex').toUpperCase().match(/../g)!.join(':')
}
