import type { FeedOptions } from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { ClientSender } from '../outbound/client-sender.ts'

/**
 * Maximum unacknowledged messages that one stored queue may have in flight to a client. It is bounded by the number of
 * packet ids available for queue entries: see `FeedEntry.packetId`.
 */
export const FEED_CREDIT_MAX = 32_766

/** The options of a persistent session's feeds. It is a class, so that an idle connection holds no closures for them. */
export class ClientFeedOptions implements FeedOptions {
  readonly credit: number
  readonly bytesMax: number
  readonly memory: FeedOptions['memory']
  readonly isClient = true
  readonly isWindowStated: boolean
  readonly #client: Client
  readonly #sender: ClientSender

  constructor(client: Client, sender: ClientSender) {
    this.credit = Math.min(client.session.agreement!.clientReceiveMaximum, FEED_CREDIT_MAX)
    this.isWindowStated = client.session.agreement!.isWindowStated
    this.bytesMax = sender.outputBytesMax
    this.memory = sender.output.memory
    this.#client = client
    this.#sender = sender
  }

  isDrained(): boolean {
    return this.#sender.output.waitingBytes + this.#sender.outbound.queuedMessages === 0
  }

  heldEntries(): number {
    return this.#sender.retained?.order.entries ?? 0
  }

  awaitsRetained(): boolean {
    return this.#sender.retained?.hasFound === true
  }

  acknowledged(sequence: number): void {
    this.#sender.retained?.acknowledged(sequence)
  }

  isPaused(): boolean {
    return this.#sender.isReadingPaused
  }

  /** MQTT allows a retransmission only after a reconnect [MQTT-4.4.0-1]. */
  blocked(packetId: number): void {
    const reason = `Packet id ${packetId} was never acknowledged, and a QoS 2 message needs it: reconnect to continue`
    void this.#client.disconnect(REASON.SERVER_BUSY, reason)
  }
}

/**
 * Longest time that a CONNACK or SUBACK is held back while the queue of a shared subscription registers the client as a
 * member.
 */
export const GROUP_OPEN_MS = 1_000
