import { BrokerError } from '../../../base/errors.ts'
import { resolveHost } from '../../../base/net/resolve-host.ts'
import { within } from '../../../base/time/clock.ts'
import type { UnderlayDriverOptions } from '../contract.ts'
import type { Address } from '../core/index.ts'
import { addressOf, type Endpoint, endpointOf, isLoopback, isWildcard, parseEndpoint } from './addresses.ts'
import { advertisedAddress, interfaceIps, lookupSeeds, outgoingIp, type Resolve, reaches } from './dns.ts'
import type { Sockets } from './sockets.ts'

/** How long startup waits for the DNS lookup of the seed nodes. */
const FIRST_LOOKUP_MS = 3_000
/** How long the list of this host's IP addresses is reused. */
const INTERFACES_MS = 10_000

export interface Lookup {
  seeds: Address[]
  /** The host names of seed nodes that DNS did not resolve to a usable address. */
  missing: string[]
  /** The address to advertise, if it is auto-detected and so may change at run time. Otherwise null. */
  own: Address | null
}

/** Resolves the seed addresses and this node's advertised address. Lookups are repeated because both can change. */
export class AddressResolver {
  /** {@link Lookup.missing} of the last lookup. */
  missing: readonly string[] = []
  /** The IP address at which another host has reached this node. It outranks any guess for as long as this host has it. */
  reachedIp: string | undefined
  seeds: readonly Endpoint[]
  readonly #options: UnderlayDriverOptions
  readonly #sockets: Sockets
  readonly #resolve: Resolve
  #interfaces: { ips: readonly string[]; atMs: number } | null = null

  constructor(
    options: UnderlayDriverOptions,
    seeds: readonly Endpoint[],
    sockets: Sockets,
    reachedIp: string | undefined,
  ) {
    this.reachedIp = reachedIp
    this.#options = options
    this.seeds = seeds
    this.#sockets = sockets
    this.#resolve = options.resolve ?? resolveHost
  }

  /** Returns the address to advertise at start. It waits only a limited time for the seeds to resolve. */
  async first(): Promise<Address> {
    const { advertise } = this.#options
    const endpoint = advertise === null ? null : parseEndpoint(advertise, this.#sockets.port)
    if (advertise !== null && endpoint === null)
      throw new BrokerError('CONFIG_INVALID', `cluster.advertise "${advertise}" must be host, host:port or [ip6]:port`)
    return this.#own(endpoint, () => this.seedsWithTimeout())
  }

  async lookup(): Promise<Lookup> {
    const { ip, port } = this.#sockets
    const { addresses, missing } = await lookupSeeds(this.seeds, ip, this.#resolve)
    this.missing = missing
    // A node recognizes itself among its seeds by the source of its own datagrams, which is 127.0.0.1 for 127.0.1.1 too.
    const isOwnAlias = (seed: Address) => isWildcard(ip) && seed.startsWith('127.') && endpointOf(seed).port === port
    const seeds = addresses.map((seed) => (isOwnAlias(seed) ? addressOf('127.0.0.1', port) : seed))
    return { seeds, missing, own: this.isAutoDetected ? await this.#own(null, async () => seeds) : null }
  }

  /** Resolves a name to the addresses that this node's socket can reach. An unknown name has none. */
  async addressesOf(endpoint: Endpoint): Promise<Address[]> {
    return (await lookupSeeds([endpoint], this.#sockets.ip, this.#resolve)).addresses
  }

  /** True unless the operator has named the address to advertise. */
  get isAutoDetected(): boolean {
    return this.#options.advertise === null && isWildcard(this.#sockets.ip)
  }

  /** True if the address belongs to this host. */
  isLocal(address: Address): boolean {
    const { host } = endpointOf(address)
    if (isLoopback(host) || isWildcard(host)) return true
    const atMs = this.#options.clock.monotonic()
    if (this.#interfaces === null || atMs - this.#interfaces.atMs > INTERFACES_MS)
      this.#interfaces = { ips: interfaceIps(), atMs }
    return this.#interfaces.ips.includes(host)
  }

  /**
   * Returns the address from which this node sends to `peer`, or null if peers may not change its address: the operator
   * has named one, or no secret authenticates their packets.
   */
  async alternativeFor(peer: Address): Promise<Address | null> {
    const ip = this.isAutoDetected && this.#options.secrets.length > 0 ? await outgoingIp(peer) : null
    return ip === null ? null : addressOf(ip, this.#sockets.port)
  }

  /** Returns the setting that confines this node, which advertises `own`, to its host. Null if there is none. */
  loopbackSetting(own: Address): 'cluster.host' | 'cluster.advertise' | null {
    if (isLoopback(this.#sockets.ip)) return 'cluster.host'
    return !this.isAutoDetected && isLoopback(endpointOf(own).host) ? 'cluster.advertise' : null
  }

  async #own(advertise: Endpoint | null, seeds: () => Promise<readonly Address[]>): Promise<Address> {
    const { ip, port } = this.#sockets
    const address = await advertisedAddress({ advertise, ip, port, seeds }, this.#resolve)
    const reached = this.isAutoDetected && interfaceIps().find((own) => own === this.reachedIp && reaches(ip, own))
    return reached ? addressOf(reached, port) : address
  }

  /** Resolves the seed addresses, or returns an empty list if the DNS lookup takes too long. */
  async seedsWithTimeout(): Promise<readonly Address[]> {
    const lookup = lookupSeeds(this.seeds, this.#sockets.ip, this.#resolve)
    return (await within(this.#options.clock, FIRST_LOOKUP_MS, lookup))?.addresses ?? []
  }
}
