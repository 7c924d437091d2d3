/** The limit `networks`: the source networks from which a user may connect. */
import { type Address, formatRange, parseAddress, parseRange } from '../base/net/ip-ranges.ts'

/** The entry that stands for the clients of Unix socket listeners, which have no address. */
export const UNIX_NETWORK = 'unix'
const NETWORKS_MAX = 64
const EXPECTED = `IP addresses, ranges such as 10.0.0.0/8, or ${UNIX_NETWORK}`

type Range = { address: Address; prefix: number }

/** The parsed form of each list. All connections of a user or role share one list. */
const parsed = new WeakMap<readonly string[], Range[]>()

/** Validates a list, or text with commas or spaces between the entries. Returns the entries in canonical form. */
export function parseNetworks(raw: unknown, fail: (problem: string) => Error): string[] {
  const entries: unknown = typeof raw === 'string' ? raw.split(/[\s,]+/).filter((entry) => entry !== '') : raw
  // An empty list could mean either no network or every network.
  if (!Array.isArray(entries) || entries.length === 0 || entries.length > NETWORKS_MAX) {
    throw fail(`limit "networks" must be 1 to ${NETWORKS_MAX} ${EXPECTED}`)
  }
  return [...new Set(entries.map((entry: unknown) => canonical(entry, fail)))]
}

function canonical(entry: unknown, fail: (problem: string) => Error): string {
  if (entry === UNIX_NETWORK) return entry
  const range = typeof entry === 'string' ? parseRange(entry) : null
  if (range === null) {
    throw fail(`limit "networks" must be ${EXPECTED}, not ${JSON.stringify(String(entry).slice(0, 60))}`)
  }
  const network = formatRange(range.address, range.prefix)
  // A mistyped prefix length, such as /3 for /32, would otherwise admit a large part of the internet.
  if (parseRange(network)!.address.toString() !== range.address.toString()) {
    throw fail(`limit "networks": "${entry}" has host bits set; write ${network}, or the address without a prefix`)
  }
  return network
}

/**
 * Whether one of the networks contains a client's address. An IPv4-mapped address counts as IPv4.
 * @param address an IP address, or {@link UNIX_NETWORK}. Any other text is in no network.
 */
export function isInNetworks(networks: readonly string[], address: string): boolean {
  if (address === UNIX_NETWORK) return networks.includes(UNIX_NETWORK)
  const client = parseAddress(address)
  if (client === null) return false
  const ranges = parsed.getOrInsertComputed(networks, () => networks.flatMap((entry) => parseRange(entry) ?? []))
  return ranges.some((range) => range.address.kind() === client.kind() && client.match(range.address, range.prefix))
}
