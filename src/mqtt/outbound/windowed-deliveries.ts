import type { Clock } from '../../base/time/clock.ts'
import { ClientWindow } from '../../inbox/index.ts'
import type { MemoryAccount } from '../memory/account.ts'
import type { MemberLoad } from '../routing/clean/subscriber.ts'

/** The memory of a delivery in flight. An estimated window also times some of them. */
const STATED_BYTES = 40
const ESTIMATED_BYTES = 100

/**
 * Applies a {@link ClientWindow} to the QoS 1 and 2 messages that come from no stored queue, and yet can wait or go
 * elsewhere: retained messages, stream records, and the messages of a shared subscription without a queue. A stated window
 * needs no estimate, because `Outbound` applies it to all messages. Either is also full beyond the client's share of the memory.
 */
export class WindowedDeliveries implements MemberLoad {
  sentSinceAck = 0
  readonly #window = new ClientWindow()
  readonly #isStated: boolean
  readonly #ids = new Set<number>()
  readonly #clock: Pick<Clock, 'monotonic' | 'after'>
  readonly #memory: MemoryAccount
  readonly #deliveryBytes: number
  readonly #onCredit: () => void
  #cancelProbe: (() => void) | null = null
  #isClosed = false

  /** @param onCredit called when the limit has grown without an acknowledgement */
  constructor(
    clock: Pick<Clock, 'monotonic' | 'after'>,
    memory: MemoryAccount,
    isStated: boolean,
    onCredit: () => void,
  ) {
    this.#memory = memory
    this.#deliveryBytes = isStated ? STATED_BYTES : ESTIMATED_BYTES
    this.#isStated = isStated
    this.#clock = clock
    this.#onCredit = onCredit
  }

  get inFlight(): number {
    return this.#ids.size
  }

  get isFull(): boolean {
    const { size } = this.#ids
    return (!this.#isStated && size >= this.#window.limit) || size * this.#deliveryBytes > this.#memory.shareBytes
  }

  get isStalled(): boolean {
    return this.#ids.size > 0 && this.#window.activity.isStalled(this.#ids.size, this.#clock.monotonic())
  }

  get isBatching(): boolean {
    return this.#window.activity.isBatching
  }

  sent(id: number): void {
    this.#ids.add(id)
    this.#memory.charge(this.#deliveryBytes)
    this.sentSinceAck++
    const observer = this.#isStated ? this.#window.activity : this.#window
    observer.sent(id, this.#ids.size, this.#clock.monotonic())
    this.#probeLater()
  }

  acknowledged(id: number): void {
    if (!this.#ids.delete(id)) return
    this.#memory.charge(-this.#deliveryBytes)
    this.sentSinceAck = 0
    this.#window.acknowledged(id, this.#ids.size + 1, this.#clock.monotonic())
    this.#probeLater()
  }

  close(): void {
    this.#isClosed = true
    this.#cancelProbe?.()
  }

  #probeLater(): void {
    if (this.#cancelProbe !== null || !this.isFull || this.#isClosed) return
    this.#cancelProbe = this.#clock.after(this.#window.activity.checkInMs(this.#clock.monotonic()), () => {
      this.#cancelProbe = null
      this.#window.probe(this.#ids.size, this.#clock.monotonic())
      if (this.isFull) this.#probeLater()
      else this.#onCredit()
    })
  }
}
