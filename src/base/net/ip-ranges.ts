import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'

export type Address = ipaddr.IPv4 | ipaddr.IPv6

/** The length of the prefix `::ffff:0:0/96`, under which IPv6 represents IPv4 addresses. */
const MAPPED_BITS = 96

/** Parses an IP address, and converts an IPv4-mapped IPv6 address to IPv4. Returns null for any other text. */
export function parseAddress(text: string): Address | null {
  // Check with Node.js's strict `isIP` first, because ipaddr.js also accepts octal and abbreviated IPv4 addresses.
  return isIP(text) !== 0 && ipaddr.isValid(text) ? ipaddr.process(text) : null
}

/** Parses an IP address or a CIDR range. Returns null if it is neither. */
export function parseRange(text: string): { address: Address; prefix: number } | null {
  const [, host = '', length] = /^([\da-f:.]+)(?:\/(\d{1,3}))?$/i.exec(text) ?? []
  const address = parseAddress(host)
  if (address === null) return null
  const isMapped = address.kind() === 'ipv4' && host.includes(':')
  const prefix = length === undefined ? bitsOf(address) : Number(length) - (isMapped ? MAPPED_BITS : 0)
  return prefix >= 0 && prefix <= bitsOf(address) ? { address, prefix } : null
}

/** Returns the canonical text of the range that contains `address`. A single address has no prefix length. */
export function formatRange(address: Address, prefix: number): string {
  if (prefix === bitsOf(address)) return ipaddr.fromByteArray(address.toByteArray()).toString()
  const bytes = address.toByteArray().map((byte, at) => byte & (0xff00 >> Math.min(8, Math.max(0, prefix - at * 8))))
  return `${ipaddr.fromByteArray(bytes).toString()}/${prefix}`
}

function bitsOf(address: Address): number {
  return address.kind() === 'ipv4' ? 32 : 128
}
