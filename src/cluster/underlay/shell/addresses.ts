import { isIP } from 'node:net'
import type { Address } from '../core/index.ts'

/** A configured endpoint: an IP address or host name, and a port. */
export interface Endpoint {
  host: string
  port: number
}

/** Parses `host`, `host:port`, `ip6` or `[ip6]:port`. Returns null for anything else. */
export function parseEndpoint(text: string, defaultPort: number): Endpoint | null {
  if (isIP(text) !== 0) return { host: text, port: defaultPort }
  const match = /^(?:\[([^\]]+)\]|([^:[\]\s]+))(?::(\d{1,5}))?$/.exec(text)
  if (match === null) return null
  const [, ip6, name, digits] = match
  if (ip6 !== undefined && isIP(ip6) !== 6) return null
  const port = digits === undefined ? defaultPort : Number(digits)
  return port >= 1 && port <= 65_535 ? { host: ip6 ?? name!, port } : null
}

/**
 * Returns the canonical form of an IP address: IPv4-mapped addresses as IPv4, no scope id, and IPv6 in its shortest
 * form.
 */
export function normalIp(ip: string): string {
  const plain = ip.replace(/%.*$/, '')
  const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(plain)
  if (mapped !== null) return mapped[1]!
  return isIP(plain) === 6 ? new URL(`http://[${plain}]`).hostname.slice(1, -1) : plain
}

export function addressOf(ip: string, port: number): Address {
  const normal = normalIp(ip)
  return (normal.includes(':') ? `[${normal}]:${port}` : `${normal}:${port}`) as Address
}

/** True if the text could be a DNS name. A resolver would read a number such as `1` as an IP address. */
export function isHostName(text: string): boolean {
  return /^\w[\w-]*(\.[\w-]+)*\.?$/.test(text) && !/(^|\.)(\d+|0x[\da-f]*)\.?$/i.test(text)
}

/** Splits a gossip address into IP address and port. */
export function endpointOf(address: Address): Endpoint {
  const colon = address.lastIndexOf(':')
  const host = address.startsWith('[') ? address.slice(1, colon - 1) : address.slice(0, colon)
  return { host, port: Number(address.slice(colon + 1)) }
}

export function isLoopback(ip: string): boolean {
  const normal = normalIp(ip)
  return normal === '::1' || /^127\./.test(normal)
}

/** True for `0.0.0.0` and `::`. */
export function isWildcard(ip: string): boolean {
  return ip === '0.0.0.0' || normalIp(ip) === '::'
}
