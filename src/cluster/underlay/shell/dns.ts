import { createSocket } from 'node:dgram'
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { BrokerError } from '../../../base/errors.ts'
import type { UnderlayDriverOptions } from '../contract.ts'
import type { Address } from '../core/index.ts'
import { addressOf, type Endpoint, endpointOf, isLoopback, isWildcard, normalIp } from './addresses.ts'

export type Resolve = NonNullable<UnderlayDriverOptions['resolve']>

/** True if a socket bound to `ip` can send to the address family of `target`. */
export function reaches(ip: string, target: string): boolean {
  return normalIp(ip) === '::' || isIP(normalIp(ip)) === isIP(normalIp(target))
}

/** Resolves `cluster.host` to the IP address to listen on, preferring IPv4. */
export async function listenIp(host: string, resolve: Resolve): Promise<string> {
  try {
    const [ip] = preferIpv4(await resolve(host))
    if (ip !== undefined) return ip
  } catch (cause) {
    throw new BrokerError(
      'CONFIG_INVALID',
      `Cannot listen on cluster.host "${host}": the host name cannot be resolved`,
      { cause },
    )
  }
  throw new BrokerError('CONFIG_INVALID', `Cannot listen on cluster.host "${host}": it has no address`)
}

function preferIpv4(ips: readonly string[]): string[] {
  return [...ips].sort((a, b) => isIP(a) - isIP(b))
}

/**
 * Resolves the seeds to the addresses that a socket bound to `ip` can reach. `missing` lists the names that have none.
 */
export async function lookupSeeds(
  seeds: readonly Endpoint[],
  ip: string,
  resolve: Resolve,
): Promise<{ addresses: Address[]; missing: string[] }> {
  const missing: string[] = []
  const found = await Promise.all(
    seeds.map(async ({ host, port }) => {
      const ips = await resolve(host).catch(() => [])
      const usable = ips.filter((target) => reaches(ip, target))
      if (usable.length === 0) missing.push(host)
      return usable.map((target) => addressOf(target, port))
    }),
  )
  return { addresses: [...new Set(found.flat())], missing }
}

export interface AdvertiseOptions {
  /** The address to advertise to other nodes as configured, or null to detect it. */
  advertise: Endpoint | null
  /** The IP address that the node listens on. */
  ip: string
  port: number
  /**
   * Returns the addresses of the seed nodes. They are needed only if this node listens on a wildcard address. The node
   * then advertises whichever of its own addresses can reach a seed.
   */
  seeds: () => Promise<readonly Address[]>
}

/**
 * Returns the address that other nodes should use. In order of preference: the configured one, the listen address, the
 * source address of the route to a seed, and the first non-loopback interface. Seeds on this host come last, because a
 * host's own name often resolves to an address that no other host reaches, such as Debian's 127.0.1.1.
 */
export async function advertisedAddress(options: AdvertiseOptions, resolve: Resolve): Promise<Address> {
  const { advertise, ip, port, seeds } = options
  if (advertise === null) {
    if (!isWildcard(ip)) return addressOf(ip, port)
    const own = interfaceIps()
    const rank = (seed: Address) => {
      const { host } = endpointOf(seed)
      return isLoopback(host) ? 2 : Number(own.includes(host))
    }
    for (const seed of (await seeds()).toSorted((a, b) => rank(a) - rank(b))) {
      const out = await outgoingIp(seed)
      if (out !== null) return addressOf(out, port)
    }
    return addressOf(firstInterfaceIp(ip), port)
  }
  const ips = await resolve(advertise.host).catch(() => [])
  const [usable] = preferIpv4(ips.filter((target) => reaches(ip, target)))
  if (usable !== undefined && !isWildcard(usable)) return addressOf(usable, advertise.port)
  throw new BrokerError(
    'CONFIG_INVALID',
    `Cannot advertise "${advertise.host}": it must resolve to an address of the same family (IPv4 or IPv6) as cluster.host`,
  )
}

/**
 * Returns the source address that the kernel would use to reach `peer`, or null if there is no route. Sends nothing.
 */
export function outgoingIp(peer: Address): Promise<string | null> {
  const { host, port } = endpointOf(peer)
  return new Promise((resolve) => {
    const socket = createSocket(isIP(host) === 6 ? 'udp6' : 'udp4')
    const end = (ip: string | null) => {
      socket.close()
      resolve(ip)
    }
    socket.once('error', () => end(null))
    socket.once('connect', () => end(socket.address().address))
    socket.connect(port, host)
  })
}

/** Returns the IP addresses of this host, or none if a sandbox forbids listing them. */
export function interfaceIps(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => normalIp(address)))
  } catch {
    return []
  }
}

function firstInterfaceIp(wildcard: string): string {
  // Skip IPv6 link-local addresses, which are not routable.
  const usable = interfaceIps().filter((address) => reaches(wildcard, address) && !/^fe[89ab]/i.test(address))
  const outside = preferIpv4(usable.filter((address) => !isLoopback(address)))
  return outside[0] ?? (isIP(wildcard) === 6 ? '::1' : '127.0.0.1')
}
