import type { Packet } from './packet.ts'

/**
 * Collects the packets that this node's replicas send during one iteration of the store's loop, so that each
 * destination node receives them in one batch.
 */
export class PacketOutbox {
  readonly #transmit: (store: string, packets: readonly Packet[]) => void
  readonly #packets = new Map<string, Packet[]>()

  constructor(transmit: (store: string, packets: readonly Packet[]) => void) {
    this.#transmit = transmit
  }

  send(store: string, packet: Packet): void {
    const packets = this.#packets.get(store)
    if (packets === undefined) this.#packets.set(store, [packet])
    else packets.push(packet)
  }

  flush(): void {
    if (this.#packets.size === 0) return
    for (const [store, packets] of this.#packets) this.#transmit(store, packets)
    this.#packets.clear()
  }
}
