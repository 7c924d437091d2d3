import { Fifo } from '../../base/collections/fifo.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Sink } from './payload-writer.ts'

/**
 * Limits the bytes written to a transport per second. Excess output is buffered here and counts as unsent, so the
 * client is treated like one that reads slowly.
 */
export class ThrottledWriter implements Sink {
  readonly #sink: Sink
  readonly #clock: Clock
  readonly #bucket: TokenBucket
  /** Called after bytes that the rate limit had held back were written to the socket. */
  readonly #drained: () => void
  readonly #held = new Fifo<Buffer>()
  #heldBytes = 0
  #stopTimer: () => void = () => {}

  constructor(sink: Sink, bytesPerSecond: number, clock: Clock, drained: () => void) {
    this.#sink = sink
    this.#clock = clock
    this.#bucket = new TokenBucket(bytesPerSecond, clock.monotonic())
    this.#drained = drained
  }

  get writableBytes(): number {
    return this.#sink.writableBytes + this.#heldBytes
  }

  write(buffer: Buffer): boolean {
    if (this.#held.length === 0 && this.#bucket.refill(this.#clock.monotonic()) >= 1) return this.#pass(buffer)
    this.#held.push(buffer)
    this.#heldBytes += buffer.length
    if (this.#held.length === 1) this.#wait()
    return false
  }

  /**
   * Writes all buffered output to the transport, ignoring the byte rate limit. Called when the connection closes or the
   * limit changes.
   */
  release(): void {
    this.#stopTimer()
    for (let next = this.#held.shift(); next !== undefined; next = this.#held.shift()) this.#sink.write(next)
    this.#heldBytes = 0
  }

  #pass(buffer: Buffer): boolean {
    this.#bucket.spend(buffer.length)
    return this.#sink.write(buffer)
  }

  #wait(): void {
    this.#stopTimer = this.#clock.after(Math.max(1, this.#bucket.waitMs(this.#clock.monotonic())), () => this.#next())
  }

  #next(): void {
    while (this.#held.length > 0 && this.#bucket.refill(this.#clock.monotonic()) >= 1) {
      const next = this.#held.shift()!
      this.#heldBytes -= next.length
      this.#pass(next)
    }
    if (this.#held.length > 0) this.#wait()
    this.#drained()
  }
}
