import { assert } from '../../base/assert.ts'

/** The reason code of an acknowledgement whose publish has no outcome yet. */
const UNKNOWN = 0x100
const REASON_MASK = 0x1ff
const TYPE_SHIFT = 9
const ID_SHIFT = 13

const NO_SLOTS: number[] = []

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
  /**
   * A ring of the waiting acknowledgements, each packed into 29 bits: packet id, packet type and reason code. It starts
   * small and is a plain array, because most devices have one publish in flight and a typed array takes 200 bytes.
   */
  #slots = NO_SLOTS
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
    if (this.#end - this.#first === this.#slots.length) this.#grow()
    this.#slots[this.#end & (this.#slots.length - 1)] = (packetId << ID_SHIFT) | (type << TYPE_SHIFT) | UNKNOWN
    return this.#end++
  }

  settle(ticket: number, reasonCode: number): void {
    assert(ticket >= this.#first && ticket < this.#end, 'An acknowledgement is settled only once')
    const at = ticket & (this.#slots.length - 1)
    this.#slots[at] = (this.#slots[at]! & ~REASON_MASK) | reasonCode
    while (this.#first < this.#end) {
      const slot = this.#slots[this.#first & (this.#slots.length - 1)]!
      if ((slot & UNKNOWN) !== 0) return
      this.#first++
      this.#write((slot >> TYPE_SHIFT) & 0xf, slot >> ID_SHIFT, slot & REASON_MASK)
    }
  }

  #grow(): void {
    const size = Math.max(2, this.#slots.length * 2)
    const slots = new Array<number>(size).fill(0)
    for (let ticket = this.#first; ticket < this.#end; ticket++) {
      slots[ticket & (size - 1)] = this.#slots[ticket & (this.#slots.length - 1)]!
    }
    this.#slots = slots
  }
}
