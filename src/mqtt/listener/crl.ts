/**
 * Reads certificate revocation lists (RFC 5280, section 5.1). Node.js can pass a CRL to OpenSSL, but cannot list its
 * entries, which are needed to check open connections. Only the serial numbers and the next update are extracted, and
 * `node:crypto` verifies the signature.
 *
 * The parser of @peculiar/x509 is not used, because a reload runs on the event loop. It builds objects for every ASN.1
 * element, which stalls a node for seconds on a list of 50,000 entries, and by default it refuses one of 4,000.
 */
import { constants, type KeyObject, verify } from 'node:crypto'

export interface Crl {
  /** The revoked serial numbers, in the form of {@link canonicalSerial}. */
  serials: string[]
  /** The time by which the issuer will publish the next CRL, in ms since 1970. Null if this CRL does not state it. */
  nextUpdateMs: number | null
  isSignedBy(key: KeyObject): boolean
}

/** One DER element. `whole` includes its tag and length. */
interface Element {
  tag: number
  content: Buffer
  whole: Buffer
}

const TAG = { INTEGER: 0x02, BIT_STRING: 0x03, OID: 0x06, UTC_TIME: 0x17, GENERALIZED_TIME: 0x18, SEQUENCE: 0x30 }
const RSA_PSS = '2a864886f70d01010a'
/**
 * The hash functions to try when verifying a CRL's signature. Keyed by the signature algorithm's object identifier, as
 * DER in hexadecimal.
 */
const DIGESTS: ReadonlyMap<string, readonly (string | null)[]> = new Map([
  ['2a864886f70d010105', ['sha1']], // RSA signature algorithms
  ['2a864886f70d01010b', ['sha256']],
  ['2a864886f70d01010c', ['sha384']],
  ['2a864886f70d01010d', ['sha512']],
  [RSA_PSS, ['sha256', 'sha384', 'sha512']],
  ['2a8648ce3d040302', ['sha256']], // ECDSA signature algorithms
  ['2a8648ce3d040303', ['sha384']],
  ['2a8648ce3d040304', ['sha512']],
  ['2b6570', [null]], // Ed25519 signatures need no separate hash function.
  ['2b6571', [null]], // Ed448 signatures need no separate hash function.
])
const BEGIN = '-----BEGIN X509 CRL-----'
const END = '-----END X509 CRL-----'
const DAMAGED = 'is truncated or damaged'

/**
 * Parses a file of certificate revocation lists (CRLs): any number in PEM format, or one in DER format. If a CRL is
 * unusable, it throws an Error that identifies that CRL.
 */
export function parseCrls(file: Buffer): Crl[] {
  const blocks = file.toString('latin1').split(BEGIN).slice(1)
  const encoded: Buffer[] = blocks.map((block) =>
    Buffer.from(block.slice(0, Math.max(0, block.indexOf(END))), 'base64'),
  )
  if (blocks.length === 0 && file[0] === TAG.SEQUENCE) encoded.push(file)
  return encoded.map((der, index) => {
    try {
      return parseCrl(der)
    } catch (cause) {
      throw new Error(`CRL ${index + 1} ${(cause as Error).message}`, { cause })
    }
  })
}

/** Returns a hexadecimal serial number in lower case, without leading zeros. */
export function canonicalSerial(hex: string): string {
  if (!hex.startsWith('-')) return hex.toLowerCase().replace(/^0+/, '')
  return `-${canonicalSerial(hex.slice(1))}`
}

function parseCrl(der: Buffer): Crl {
  const [signed, algorithm, signature] = childrenOf(elementAt(der, 0))
  const fields = [...childrenOf(signed)]
  // A CRL starts with an optional version, followed by the signature algorithm, the issuer and `thisUpdate`. Skip these
  // to reach the remaining optional fields.
  const optional = fields.slice(fields[0]?.tag === TAG.INTEGER ? 4 : 3)
  const nextUpdate = optional.find(({ tag }) => tag === TAG.UTC_TIME || tag === TAG.GENERALIZED_TIME)
  const entries = optional.find(({ tag }) => tag === TAG.SEQUENCE)
  const serials = Array.from(entries ? childrenOf(entries) : [], (entry) =>
    serialOf(contentOf(elementAt(contentOf(entry, TAG.SEQUENCE), 0), TAG.INTEGER)),
  )
  const [identifier] = childrenOf(algorithm)
  const oid = contentOf(identifier, TAG.OID).toString('hex')
  const digests = DIGESTS.get(oid)
  if (digests === undefined) throw new Error('has an unsupported signature algorithm: use RSA, ECDSA or EdDSA')
  const bits = contentOf(signature, TAG.BIT_STRING).subarray(1)
  const padding = oid === RSA_PSS ? { padding: constants.RSA_PKCS1_PSS_PADDING } : {}
  const verifies = (digest: string | null, key: KeyObject) => {
    try {
      return verify(digest, signed!.whole, { key, ...padding }, bits)
    } catch {
      return false // Verification throws if the key's type does not fit the CRL's signature algorithm.
    }
  }
  return {
    serials,
    nextUpdateMs: nextUpdate ? timeOf(nextUpdate) : null,
    isSignedBy: (key) => digests.some((digest) => verifies(digest, key)),
  }
}

/** RFC 5280 forbids negative serial numbers, but some CAs issue them. Node.js prints those with a minus sign. */
function serialOf(integer: Buffer): string {
  const hex = integer.toString('hex')
  if ((integer[0] ?? 0) < 0x80) return canonicalSerial(hex)
  return BigInt.asIntN(integer.length * 8, BigInt(`0x${hex}`)).toString(16)
}

function timeOf({ tag, content }: Element): number {
  const text = content.toString('latin1')
  const century = tag === TAG.GENERALIZED_TIME ? '' : text < '50' ? '20' : '19'
  const iso = (century + text).replace(/^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)Z$/, '$1-$2-$3T$4:$5:$6Z')
  const timeMs = Date.parse(iso)
  if (Number.isNaN(timeMs)) throw new Error(DAMAGED)
  return timeMs
}

function* childrenOf(sequence: Element | undefined): Generator<Element> {
  const content = contentOf(sequence, TAG.SEQUENCE)
  for (let at = 0; at < content.length;) {
    const child = elementAt(content, at)
    at += child.whole.length
    yield child
  }
}

function contentOf(element: Element | undefined, tag: number): Buffer {
  if (element?.tag !== tag) throw new Error(DAMAGED)
  return element.content
}

function elementAt(bytes: Buffer, at: number): Element {
  const first = bytes[at + 1] ?? 0x80
  const lengthBytes = first < 0x80 ? 0 : first - 0x80
  const start = at + 2 + lengthBytes
  if (first === 0x80 || lengthBytes > 4 || start > bytes.length) throw new Error(DAMAGED)
  const end = start + (lengthBytes === 0 ? first : bytes.readUIntBE(at + 2, lengthBytes))
  if (end > bytes.length) throw new Error(DAMAGED)
  return { tag: bytes[at]!, content: bytes.subarray(start, end), whole: bytes.subarray(at, end) }
}
