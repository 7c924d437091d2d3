import { isIPv4, isIPv6 } from 'node:net'
import { crc32c } from '../../base/io/crc32c.ts'

/**
 * Parses the PROXY protocol header that a proxy sends before the client's data. It is strict: anything that the
 * specification does not allow is reported as malformed at the first byte that shows it. Pure, and never throws.
 *
 * Source: haproxy.org, "The PROXY protocol", versions 1 & 2, revision of 2024.
 */
export type ProxyHeader =
  | { state: 'incomplete' }
  | { state: 'malformed'; reason: string }
  /**
   * The result of parsing a PROXY protocol header. `bytes` is the header length. `source` is the client's address, or
   * null if the socket's own remote address applies.
   */
  | { state: 'complete'; bytes: number; source: ProxySource | null; tlvs: readonly ProxyTlv[] }

export interface ProxySource {
  family: 'ipv4' | 'ipv6' | 'unix'
  /** The client's IP address, or the path of its unix socket, which may be empty. */
  address: string
  /** The client's source port, or 0 for a unix socket. */
  port: number
}

/**
 * An extension field (TLV) of a PROXY version 2 header, such as type 0x02 (server name). The value is a view into the
 * input.
 */
export interface ProxyTlv {
  type: number
  value: Buffer
}

/** Maximum length of a PROXY protocol version 1 header, including CR LF (section 2.1). */
const V1_BYTES_MAX = 107
/**
 * Maximum length of a PROXY protocol version 2 header. The specification allows 65,551 bytes, but proxies send a few
 * hundred.
 */
export const PROXY_HEADER_BYTES_MAX = 4096

const V1_SIGNATURE = Buffer.from('PROXY ')
const V2_SIGNATURE = Buffer.from('\r\n\r\n\0\r\nQUIT\n', 'latin1')
const V2_HEADER_BYTES = 16
const V2_ADDRESS_BYTES: readonly number[] = [0, 12, 36, 216]
const TLV_CRC32C = 0x03

const INCOMPLETE: ProxyHeader = { state: 'incomplete' }

/** Parses the PROXY protocol header at the start of `input`, which holds the bytes received so far. */
export function parseProxyHeader(input: Buffer): ProxyHeader {
  if (input.length === 0) return INCOMPLETE
  if (input[0] === V2_SIGNATURE[0]) return startsWith(input, V2_SIGNATURE, parseV2)
  return startsWith(input, V1_SIGNATURE, parseV1)
}

function startsWith(input: Buffer, signature: Buffer, parse: (input: Buffer) => ProxyHeader): ProxyHeader {
  const known = Math.min(input.length, signature.length)
  if (input.compare(signature, 0, known, 0, known) !== 0) return malformed('no PROXY signature')
  return input.length < signature.length ? INCOMPLETE : parse(input)
}

function malformed(reason: string): ProxyHeader {
  return { state: 'malformed', reason }
}

function parseV1(input: Buffer): ProxyHeader {
  const limit = Math.min(input.length, V1_BYTES_MAX)
  for (let i = V1_SIGNATURE.length; i < limit; i++) {
    const byte = input[i]!
    if (byte === 0x0d) {
      if (i + 1 >= limit) break
      return input[i + 1] === 0x0a ? readV1(input.toString('latin1', 6, i), i + 2) : malformed('CR without LF')
    }
    if (byte < 0x20 || byte > 0x7e) return malformed('not ASCII')
  }
  return input.length < V1_BYTES_MAX ? INCOMPLETE : malformed('longer than 107 bytes')
}

function readV1(line: string, bytes: number): ProxyHeader {
  const fields = line.split(' ')
  // After `PROXY UNKNOWN`, the receiver must ignore everything up to the end of the line (section 2.1).
  if (fields[0] === 'UNKNOWN') return { state: 'complete', bytes, source: null, tlvs: [] }
  const isAddress = fields[0] === 'TCP4' ? isIPv4 : fields[0] === 'TCP6' ? isPlainIPv6 : null
  if (isAddress === null) return malformed('unknown family')
  if (fields.length !== 5) return malformed('wrong number of fields')
  if (!isAddress(fields[1]!) || !isAddress(fields[2]!)) return malformed('bad address')
  const port = readPort(fields[3]!)
  if (port < 0 || readPort(fields[4]!) < 0) return malformed('bad port')
  const family = fields[0] === 'TCP4' ? 'ipv4' : 'ipv6'
  return { state: 'complete', bytes, source: { family, address: fields[1]!, port }, tlvs: [] }
}

/** True for an IPv6 address without a zone (`%eth0`), which would be meaningless on this host. */
function isPlainIPv6(text: string): boolean {
  return isIPv6(text) && !text.includes('%')
}

/** Parses a decimal port from 0 to 65535 without leading zeros. Returns -1 for anything else. */
function readPort(text: string): number {
  return /^(0|[1-9]\d{0,4})$/.test(text) && Number(text) <= 65_535 ? Number(text) : -1
}

function parseV2(input: Buffer): ProxyHeader {
  if (input.length > 12 && input[12] !== 0x20 && input[12] !== 0x21) return malformed('unknown version or command')
  if (input.length > 13 && !isKnownFamily(input[13]!)) return malformed('unknown family or protocol')
  if (input.length < V2_HEADER_BYTES) return INCOMPLETE
  const local = input[12] === 0x20
  const family = input[13]! >> 4
  const end = V2_HEADER_BYTES + input.readUInt16BE(14)
  if (end > PROXY_HEADER_BYTES_MAX) return malformed(`longer than ${PROXY_HEADER_BYTES_MAX} bytes`)
  const addressBytes = V2_ADDRESS_BYTES[family]!
  // The LOCAL command marks the proxy's own connection, such as a health check. Its address block is ignored (section
  // 2.2).
  if (!local && V2_HEADER_BYTES + addressBytes > end)
    return malformed('the header is too short for the addresses of its address family')
  if (input.length < end) return INCOMPLETE
  if (local) return { state: 'complete', bytes: end, source: null, tlvs: [] }
  const tlvs = readTlvs(input, V2_HEADER_BYTES + addressBytes, end)
  if (typeof tlvs === 'string') return malformed(tlvs)
  return { state: 'complete', bytes: end, source: readSource(input, family), tlvs }
}

/**
 * Whether the address family byte of a PROXY version 2 header is acceptable: unspecified, TCP over IPv4 or IPv6, or a
 * unix stream. The values for datagrams are rejected, because the header arrived on a stream socket.
 */
function isKnownFamily(byte: number): boolean {
  return byte === 0x00 || byte === 0x11 || byte === 0x21 || byte === 0x31
}

function readSource(input: Buffer, family: number): ProxySource | null {
  const at = V2_HEADER_BYTES
  switch (family) {
    case 1:
      return { family: 'ipv4', address: input.subarray(at, at + 4).join('.'), port: input.readUInt16BE(at + 8) }
    case 2:
      return { family: 'ipv6', address: formatIPv6(input.subarray(at, at + 16)), port: input.readUInt16BE(at + 32) }
    case 3: {
      const path = input.subarray(at, at + 108)
      const end = path.indexOf(0)
      return { family: 'unix', address: path.toString('utf8', 0, end < 0 ? path.length : end), port: 0 }
    }
    default:
      return null
  }
}

/**
 * Formats an IPv6 address in canonical form: lower case, with the longest run of zeros shortened (RFC 5952). An
 * IPv4-mapped address is formatted as IPv4.
 */
function formatIPv6(bytes: Buffer): string {
  const groups = Array.from({ length: 8 }, (_, i) => bytes.readUInt16BE(2 * i).toString(16))
  const text = groups.join(':')
  const mapped = text.startsWith('0:0:0:0:0:ffff:')
  if (mapped) return bytes.subarray(12).join('.')
  // Use `URL` to format the IPv6 address, because it shortens the longest run of zero groups to `::` as RFC 5952
  // requires.
  return new URL(`http://[${text}]`).hostname.slice(1, -1)
}

/**
 * Parses the TLVs, which must fill [start, end) exactly. Returns a description of the problem if they are malformed.
 */
export function readTlvs(input: Buffer, start: number, end: number): ProxyTlv[] | string {
  const tlvs: ProxyTlv[] = []
  let at = start
  while (at < end) {
    if (at + 3 > end) return 'a TLV is cut short'
    const valueAt = at + 3
    const next = valueAt + input.readUInt16BE(at + 1)
    if (next > end) return 'a TLV is cut short'
    const type = input[at]!
    if (type === TLV_CRC32C) {
      if (next - valueAt !== 4) return 'the CRC-32C checksum field is not 4 bytes long'
      if (input.readUInt32BE(valueAt) !== checksum(input, end, valueAt)) return 'wrong checksum'
    }
    tlvs.push({ type, value: input.subarray(valueAt, next) })
    at = next
  }
  return tlvs
}

/** Computes the CRC-32C of a PROXY version 2 header, with the checksum field itself taken as zero (section 2.2.3). */
function checksum(input: Buffer, end: number, ownBytesAt: number): number {
  return crc32c(Buffer.from(input.subarray(0, end)).fill(0, ownBytesAt, ownBytesAt + 4))
}
