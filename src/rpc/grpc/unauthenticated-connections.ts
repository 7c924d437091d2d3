import type { Socket } from 'node:net'

type Connection = Pick<Socket, 'destroy'>

/**
 * Connections whose peers have not proven who they are. When there are too many, the oldest of the address that has most
 * gives way: who floods the port takes places from itself, and a node has time to prove itself.
 */
export class Strangers {
  /** By address, then by peer: `address:port`; the oldest first. */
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
    if (this.#count > this.#max) this.#giveWay()
  }

  /** It has proven who it is, or is closed. */
  remove(peer: string): void {
    const address = addressOf(peer)
    const own = this.#byAddress.get(address)
    if (own?.delete(peer) !== true) return
    this.#count--
    if (own.size === 0) this.#byAddress.delete(address)
  }

  #giveWay(): void {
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
