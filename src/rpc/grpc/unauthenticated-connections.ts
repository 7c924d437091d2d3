import type { Socket } from 'node:net'

type Connection = Pick<Socket, 'destroy'>

/**
 * Limits the connections that have not authenticated yet. At the limit, it closes the oldest connection of the address
 * that has the most. A flood from one address therefore only evicts its own connections, and real nodes have time to
 * finish the handshake.
 */
export class UnauthenticatedConnections {
  /** The unauthenticated connections by IP address, then by `address:port`, oldest first. */
  readonly #byAddress = new Map<string, Map<string, Connection>>()
  readonly #max: number
  #count = 0

  constructor(max: number) {
    this.#max = max
  }

  add(peer: string, connection: Connection): void {
    const address = addressOf(peer)
    let own = this.#byAddress.get(address)
    if (own === undefined) this.#byAddress.set(address, (own = new Map()))
    if (!own.has(peer)) this.#count++
    own.set(peer, connection)
    if (this.#count > this.#max) this.#evict()
  }

  /** Stops tracking a connection that has authenticated or closed. */
  remove(peer: string): void {
    const address = addressOf(peer)
    const own = this.#byAddress.get(address)
    if (own?.delete(peer) !== true) return
    this.#count--
    if (own.size === 0) this.#byAddress.delete(address)
  }

  #evict(): void {
    let most = new Map<string, Connection>()
    for (const own of this.#byAddress.values()) if (own.size > most.size) most = own
    const [peer, connection] = most.entries().next().value!
    this.remove(peer)
    connection.destroy()
  }
}

function addressOf(peer: string): string {
  return peer.slice(0, peer.lastIndexOf(':'))
}
