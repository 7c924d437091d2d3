import { assert } from '../../base/assert.ts'

/** States of a packet id that the broker allocated. 0 means free. */
export const AWAITS_PUBACK = 1
export const AWAITS_PUBREC = 2
export const AWAITS_PUBCOMP = 3
/**
 * Marks the packet id of a shared subscription message that the client has acknowledged. The id cannot be reused until
 * the message is also deleted from the stored queue.
 */
export const AWAITS_TRIM = 4
/**
 * Marks a packet id as in use by a message from a stored queue. Unlike the other states, it does not say which
 * acknowledgement is awaited, because that is tracked with the message.
 */
export const RESERVED = 5

const FIRST_SIZE = 32
/** Up to this size, the table is part of the fixed cost of a connection. */
const ORDINARY_SIZE = 1_024
const NO_STATES = new Uint8Array(0)

/**
 * Allocates packet ids for outgoing messages and tracks their states. It uses one byte per id and grows on demand, so
 * an idle connection costs almost nothing.
 */
export class PacketIds {
  readonly #first: number
  readonly #sizeMax: number
  #states = NO_STATES
  #next = 0
  /** Number of packet ids in use. */
  used = 0

  /** Allocates ids from `first` to `last` inclusive, within 1 to 65,535. */
  constructor(first: number, last: number) {
    assert(first >= 1 && last <= 65_535 && last - first >= FIRST_SIZE, 'Packet ids are 1 to 65,535')
    this.#first = first
    this.#sizeMax = last - first + 1
  }

  /** The memory beyond what every connection has. */
  get bytes(): number {
    return this.#states.length > ORDINARY_SIZE ? this.#states.length : 0
  }

  /** True if every packet id is in use. */
  get full(): boolean {
    return this.used === this.#sizeMax
  }

  /** Allocates a free id and puts it in `state`. Returns 0 if every id is in use. [MQTT-2.2.1-4] */
  take(state: number): number {
    if (this.used * 2 >= this.#states.length && !this.#grow() && this.used === this.#states.length) return 0
    const states = this.#states
    let at = this.#next
    while (states[at] !== 0) at = at + 1 === states.length ? 0 : at + 1
    states[at] = state
    this.#next = at + 1 === states.length ? 0 : at + 1
    this.used++
    return at + this.#first
  }

  /** Allocates a specific id that a resumed session already uses. Does nothing if the id is in use. */
  reserve(id: number, state: number): void {
    while (id - this.#first >= this.#states.length) assert(this.#grow(), 'A packet id is within its range')
    if (this.#states[id - this.#first] !== 0) return
    this.#states[id - this.#first] = state
    this.used++
  }

  state(id: number): number {
    return this.#states[id - this.#first] ?? 0
  }

  set(id: number, state: number): void {
    this.#states[id - this.#first] = state
  }

  free(id: number): void {
    this.#states[id - this.#first] = 0
    this.used--
  }

  #grow(): boolean {
    const size = Math.min(Math.max(FIRST_SIZE, this.#states.length * 2), this.#sizeMax)
    if (size === this.#states.length) return false
    const states = new Uint8Array(size)
    states.set(this.#states)
    this.#states = states
    return true
  }
}
