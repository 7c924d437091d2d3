import { BlockList, isIP, SocketAddress } from 'node:net'
import { BrokerError } from '../../base/errors.ts'
import { plainAddress } from './handshake.ts'

/** Maximum number of entries of an `X-Forwarded-For` header that are examined, starting from the rightmost one. */
const HOPS_MAX = 16

/** Returns one message for each entry of `trustedProxies` that is neither an IP address nor a CIDR range. */
export function checkTrustedProxies(entries: readonly string[]): string[] {
  return entries
    .filter((entry) => parseRange(entry) === null)
    .map((entry) => `trustedProxies: "${entry}" is not allowed; must be an IP address or a range such as 10.0.0.0/8`)
}

/** The reverse proxies whose `X-Forwarded-For` header, or whose report of a client certificate, a listener believes. */
export class TrustedProxies {
  readonly #ranges = new BlockList()

  /** Parses the addresses and CIDR ranges of the trusted proxies. Throws CONFIG_INVALID for an invalid entry. */
  constructor(listener: string, entries: readonly string[]) {
    const [problem] = checkTrustedProxies(entries)
    if (problem !== undefined) throw new BrokerError('CONFIG_INVALID', `mqtt.listeners.${listener}.${problem}`)
    for (const entry of entries) {
      const { address, prefix } = parseRange(entry)!
      this.#ranges.addSubnet(address, prefix, familyOf(address))
    }
  }

  has(address: string): boolean {
    return isIP(address) !== 0 && this.#ranges.check(address, familyOf(address))
  }

  /** Whether the header names another client than the peer, and is not believed. */
  ignores(peer: string, forwardedFor: string): boolean {
    return !this.has(peer) && forwardedFor.trim() !== peer
  }

  /**
   * Returns the client's address. Each proxy appends the address of its own peer, so the header is read from the right and only
   * while the hop that wrote the entry is trusted. Whatever is further left may have been written by the client.
   */
  clientAddress(peer: string, forwardedFor: string): string {
    let client = peer
    for (const entry of forwardedFor.split(',').slice(-HOPS_MAX).reverse()) {
      if (!this.has(client)) break
      const previous = parseHop(entry.trim())
      if (previous === null) break
      client = previous
    }
    return client
  }
}

function familyOf(address: string): 'ipv4' | 'ipv6' {
  return address.includes(':') ? 'ipv6' : 'ipv4'
}

function parseRange(entry: string): { address: string; prefix: number } | null {
  const [, address = '', prefix] = /^([\da-f:.]+)(?:\/(\d{1,3}))?$/i.exec(entry) ?? []
  if (isIP(address) === 0) return null
  const bits = isIP(address) === 4 ? 32 : 128
  return Number(prefix ?? bits) <= bits ? { address, prefix: Number(prefix ?? bits) } : null
}

/** Returns the address in canonical form. Some proxies add a port: `192.0.2.1:4711`, `[2001:db8::1]:4711`. */
function parseHop(entry: string): string | null {
  const address = (/^\[(.+)\](?::\d+)?$/.exec(entry) ?? /^([\d.]+):\d+$/.exec(entry))?.[1] ?? entry
  if (isIP(address) === 0 || address.includes('%')) return null
  return plainAddress(new SocketAddress({ address, family: familyOf(address) }).address)
}
