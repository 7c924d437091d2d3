/** Chooses the host that means "all addresses" on this machine. */
import { isIPv4, isIPv6 } from 'node:net'
import { isLoopback } from '../../base/net/loopback.ts'
import { isMapping } from '../../base/options/mapping.ts'

export type Wildcard = '0.0.0.0' | '::'

/**
 * Returns the wildcard of the only family by which other machines reach these addresses, or null if they have both
 * families or none. An interface that gets no IPv4 address may assign itself one in 169.254.0.0/16, which does not count.
 */
export function onlyWildcard(addresses: readonly string[]): Wildcard | null {
  const routable = addresses.filter((ip) => !isLoopback(ip) && !ip.startsWith('169.254.'))
  const [hasIpv4, hasIpv6] = [routable.some((ip) => isIPv4(ip)), routable.some((ip) => isIPv6(ip))]
  if (hasIpv4 === hasIpv6) return null
  return hasIpv4 ? '0.0.0.0' : '::'
}

/** Replaces the wildcards in another machine's settings, if this machine's addresses are all of one family. */
export function adaptWildcards(
  { api, cluster, rpc, mqtt }: Record<string, unknown>,
  addresses: readonly string[],
): void {
  const listeners = isMapping(mqtt) && isMapping(mqtt.listeners) ? Object.values(mqtt.listeners) : []
  for (const section of [api, cluster, rpc, ...listeners].filter(isMapping)) {
    if (section.host === '0.0.0.0' || section.host === '::') section.host = onlyWildcard(addresses) ?? section.host
  }
}
