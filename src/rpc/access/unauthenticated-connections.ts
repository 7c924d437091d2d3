interface Connection {
  destroy(): unknown
}

interface Address {
  weight: number
  /** By `address:port`, oldest first. */
  connections: Map<string, { connection: Connection; weight: number }>
}

/**
 * Limits the number, or the total weight, of the connections that have not authenticated yet. At the limit, it closes
 * the oldest connection of the address that has the most. A flood from one address therefore only evicts its own
 * connections, and real nodes have time to finish the handshake.
 */
export class UnauthenticatedConnections {
  max: number
  readonly #byAddress = new Map<string, Address>()
  #used = 0

  constructor(max: number) {
    this.max = max
  }

  get used(): number {
    return this.#used
  }

  /** Tracks a connection, or changes its weight. */
  add(peer: string, connection: Connection, weight = 1): void {
    const address = addressOf(peer)
    const own = this.#byAddress.getOrInsertComputed(address, () => ({ weight: 0, connections: new Map() }))
    const change = weight - (own.connections.get(peer)?.weight ?? 0)
    own.connections.set(peer, { connection, weight })
    own.weight += change
    this.#used += change
    while (this.#used > this.max) this.#evict()
  }

  /** Stops tracking a connection that has authenticated or closed. */
  remove(peer: string): void {
    const address = addressOf(peer)
    const own = this.#byAddress.get(address)
    const weight = own?.connections.get(peer)?.weight
    if (own === undefined || weight === undefined) return
    own.connections.delete(peer)
    own.weight -= weight
    this.#used -= weight
    if (own.connections.size === 0) this.#byAddress.delete(address)
  }

  #evict(): void {
    let most: Address | null = null
    for (const own of this.#byAddress.values()) if (own.weight > (most?.weight ?? 0)) most = own
    const [peer, { connection }] = most!.connections.entries().next().value!
    this.remove(peer)
    connection.destroy()
  }
}

function addressOf(peer: string): string {
  return peer.slice(0, peer.lastIndexOf(':'))
}
