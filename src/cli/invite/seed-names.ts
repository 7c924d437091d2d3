/** Prefers names to addresses as seeds, because a name survives the renumbering of its host. */
import { resolveHost } from '../../base/net/resolve-host.ts'
import { systemClock, within } from '../../base/time/clock.ts'
import { addressOf, isHostName, parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import type { Resolve } from '../../cluster/underlay/shell/dns.ts'

const LOOKUP_MS_MAX = 3_000

/** A node's name, and the seeds that are its addresses. */
export interface SeedName {
  name: string
  addresses: string[]
}

/** Replaces the addresses of each node whose name resolves to one of them on this machine. */
export async function byName(
  seeds: readonly string[],
  names: readonly SeedName[],
  resolve: Resolve = resolveHost,
): Promise<string[]> {
  const named = new Map<string, string>()
  const check = async ({ name, addresses }: SeedName) => {
    const used = addresses.filter((address) => seeds.includes(address))
    const port = parseEndpoint(used[0] ?? '', 1)?.port
    if (port === undefined || !isHostName(name)) return
    const ips = await resolve(name).catch(() => [])
    if (ips.some((ip) => used.includes(addressOf(ip, port))))
      for (const address of used) named.set(address, `${name}:${port}`)
  }
  await within(systemClock, LOOKUP_MS_MAX, Promise.all(names.map(check)))
  return [...new Set(seeds.map((seed) => named.get(seed) ?? seed))]
}
