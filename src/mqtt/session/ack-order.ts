import { assert } from '../../base/assert.ts'

const FIRST_SIZE = 16
const NO_TYPES = new Uint8Array(0)
const NO_IDS = new Uint16Array(0)
const NO_REASONS = new Int16Array(0)

/**
 * Callback that writes a publish acknowledgement to the client, called once all earlier acknowledgements are written.
 */
export type AckWriter = (type: number, packetId: number, reasonCode: number) => void

/**
 * Sends acknowledgements in the order in which the publishes arrived [MQTT-4.6.0-2], although the publishes can finish
 * in any order.
 *
 * An acknowledgement is queued only if it has to wait. If it is ready and no earlier one is waiting, it is sent
 * directly.
 */
export class AckOrder {
  // The packet types of the waiting acknowledgements. Allocated lazily, because most connections never publish with QoS
  // 1 or 2.
  #types = NO_TYPES
  #ids = NO_IDS
  /** The reason codes of the waiting acknowledgements. -1 means that the outcome of that publish is not known yet. */
  #reasons = NO_REASONS
  #first = 0
  #end = 0
  readonly #write: AckWriter

  constructor(write: AckWriter) {
    this.#write = write
  }

  get waiting(): number {
    return this.#end - this.#first
  }

  /**
   * Each publish reserves a numbered place (a ticket) for its acknowledgement, in the order of arrival. This is the
   * number that the next publish will get.
   */
  get nextTicket(): number {
    return this.#end
  }

  /** Adds the acknowledgement of a publish whose outcome is already known. It is sent after all earlier ones. */
  ready(type: number, packetId: number, reasonCode: number): void {
    if (this.#first === this.#end) return this.#write(type, packetId, reasonCode)
    this.settle(this.open(type, packetId), reasonCode)
  }

  /**
   * Reserves a place for the acknowledgement of a PUBLISH, so that acknowledgements are sent in the order of the
   * publishes. Returns a number to pass to {@link settle} once the outcome is known.
   */
  open(type: number, packetId: number): number {
    if (this.#end - this.#first === this.#ids.length) this.#grow()
    const at = this.#end & (this.#ids.length - 1)
    this.#types[at] = type
    this.#ids[at] = packetId
    this.#reasons[at] = -1
    return this.#end++
  }

  settle(ticket: number, reasonCode: number): void {
    assert(ticket >= this.#first && ticket < this.#end, 'An acknowledgement is settled only once')
    this.#reasons[ticket & (this.#ids.length - 1)] = reasonCode
    while (this.#first < this.#end) {
      const at = this.#first & (this.#ids.length - 1)
      const reason = this.#reasons[at]!
      if (reason < 0) return
      this.#first++
      this.#write(this.#types[at]!, this.#ids[at]!, reason)
    }
  }

  #grow(): void {
    const size = Math.max(FIRST_SIZE, this.#ids.length * 2)
    const types = new Uint8Array(size)
    const ids = new Uint16Array(size)
    const reasons = new Int16Array(size)
    for (let ticket = this.#first; ticket < this.#end; ticket++) {
      const from = ticket & (this.#ids.length - 1)
      const to = ticket & (size - 1)
      types[to] = this.#types[from]!
      ids[to] = this.#ids[from]!
      reasons[to] = this.#reasons[from]!
    }
    this.#types = types
    this.#ids = ids
    this.#reasons = reasons
  }
}
