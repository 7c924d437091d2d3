import type { Clock } from '../../base/time/clock.ts'
import { ClientWindow } from '../../inbox/index.ts'
import type { MemberLoad } from '../routing/subscriber.ts'

/**
 * Applies a {@link ClientWindow} to the QoS 1 and 2 messages that come from no stored queue, and yet can wait or go
 * elsewhere: retained messages, stream records, and the messages of a shared subscription without a queue. A stated window
 * needs no estimate, because `Outbound` applies it to all messages.
 */
export class WindowedDeliveries implements MemberLoad {
  sentSinceAck = 0
  readonly #window = new ClientWindow()
  readonly #isStated: boolean
  readonly #ids = new Set<number>()
  readonly #clock: Pick<Clock, 'monotonic' | 'after'>
  readonly #onCredit: () => void
  #cancelProbe: (() => void) | null = null
  #isClosed = false

  /** @param onCredit called when the limit has grown without an acknowledgement */
  constructor(clock: Pick<Clock, 'monotonic' | 'after'>, isStated: boolean, onCredit: () => void) {
    this.#isStated = isStated
    this.#clock = clock
    this.#onCredit = onCredit
  }

  get inFlight(): number {
    return this.#ids.size
  }

  get isFull(): boolean {
    return !this.#isStated && this.#ids.size >= this.#window.limit
  }

  get isStalled(): boolean {
    return this.#ids.size > 0 && this.#window.activity.isStalled(this.#ids.size, this.#clock.monotonic())
  }

  get isBatching(): boolean {
    return this.#window.activity.isBatching
  }

  sent(id: number): void {
    this.#ids.add(id)
    this.sentSinceAck++
    this.#window.sent(id, this.#ids.size, this.#clock.monotonic())
    this.#probeLater()
  }

  acknowledged(id: number): void {
    if (!this.#ids.delete(id)) return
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
