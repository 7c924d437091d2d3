import { within } from '../../../base/clock.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { UnderlayDriverOptions } from '../contract.ts'
import type { Address } from '../core/index.ts'
import { type Endpoint, isWildcard, parseEndpoint } from './addresses.ts'
import { advertisedAddress, lookupSeeds, type Resolve, resolveName } from './dns.ts'
import type { Sockets } from './sockets.ts'

/** How long startup waits for the DNS lookup of the seed nodes. */
const FIRST_LOOKUP_MS = 3_000

export interface Lookup {
  seeds: Address[]
  /** The host names of seed nodes that DNS did not resolve to a usable address. */
  missing: string[]
  /** The address to advertise, if it is auto-detected and so may change at run time. Otherwise null. */
  own: Address | null
}

/** Resolves the seed addresses and this node's advertised address. Lookups are repeated because both can change. */
export class AddressResolver {
  readonly #options: UnderlayDriverOptions
  readonly #seeds: readonly Endpoint[]
  readonly #sockets: Sockets
  readonly #resolve: Resolve

  constructor(options: UnderlayDriverOptions, seeds: readonly Endpoint[], sockets: Sockets) {
    this.#options = options
    this.#seeds = seeds
    this.#sockets = sockets
    this.#resolve = options.resolve ?? resolveName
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
    const { addresses: seeds, missing } = await lookupSeeds(this.#seeds, this.#sockets.ip, this.#resolve)
    const isAutoDetected = this.#options.advertise === null && isWildcard(this.#sockets.ip)
    return { seeds, missing, own: isAutoDetected ? await this.#own(null, async () => seeds) : null }
  }

  #own(advertise: Endpoint | null, seeds: () => Promise<readonly Address[]>): Promise<Address> {
    const { ip, port } = this.#sockets
    return advertisedAddress({ advertise, ip, port, seeds }, this.#resolve)
  }

  /** Resolves the seed addresses, or returns an empty list if the DNS lookup takes too long. */
  async seedsWithTimeout(): Promise<readonly Address[]> {
    const lookup = lookupSeeds(this.#seeds, this.#sockets.ip, this.#resolve)
    return (await within(this.#options.clock, FIRST_LOOKUP_MS, lookup))?.addresses ?? []
  }
}
