import type { Packet } from 'mqtt-packet'
import { type PeerOptions, reasonOf } from '../durability/peer.ts'
import { WillClient } from './clients.ts'

/**
 * One of the short-lived devices of a storm. It connects with a will, subscribes, publishes a retained status, and then
 * drops its connection. It retries until it has got that far.
 */
export class StormDevice extends WillClient {
  /** The number of storms in which its status was acknowledged. */
  served = 0
  #pending = false

  constructor(options: PeerOptions, persistent: boolean) {
    super(options, !persistent)
  }

  /** True if it has been served and its connection has ended. */
  get gone(): boolean {
    return !this.#pending && !this.online
  }

  arriveAfter(ms: number): void {
    this.#pending = true
    this.around.later(ms, () => {
      if (this.#pending) this.join()
    })
  }

  override leave(politely: boolean): void {
    this.#pending = false
    super.leave(politely)
  }

  protected override connected(): void {
    super.connected()
    this.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: `command/${this.clientId}/#`, qos: 1 }] })
  }

  protected override received(packet: Packet): void {
    if (packet.cmd === 'suback') {
      if (packet.granted[0] !== 1) return this.drop()
      const topic = `status/${this.clientId}`
      return this.send({ cmd: 'publish', messageId: 2, topic, payload: 'online', qos: 1, retain: true, dup: false })
    }
    if (packet.cmd !== 'puback') return super.received(packet)
    if (reasonOf(packet) >= 0x80) return this.drop()
    this.served++
    this.leave(false)
  }
}
