import type { Clock } from '../../base/clock.ts'
import { Fifo } from '../../base/fifo.ts'
import { Allowance } from './token-bucket.ts'
import type { Sink } from './write-buffer.ts'

/**
 * A transport that takes so many bytes a second. What is over waits here and counts as unsent, so that the client is
 * treated as one that reads no faster.
 */
export class PacedSink implements Sink {
  readonly #sink: Sink
  readonly #clock: Clock
  readonly #allowance: Allowance
  /** Bytes left: room has come. */
  readonly #drained: () => void
  readonly #held = new Fifo<Buffer>()
  #heldBytes = 0
  #stopTimer: () => void = () => {}

  constructor(sink: Sink, bytesPerSecond: number, clock: Clock, drained: () => void) {
    this.#sink = sink
    this.#clock = clock
    this.#allowance = new Allowance(bytesPerSecond, clock.monotonic())
    this.#drained = drained
  }

  get writableBytes(): number {
    return this.#sink.writableBytes + this.#heldBytes
  }

  write(buffer: Buffer): boolean {
    if (this.#held.length === 0 && this.#allowance.left(this.#clock.monotonic()) >= 1) return this.#pass(buffer)
    this.#held.push(buffer)
    this.#heldBytes += buffer.length
    if (this.#held.length === 1) this.#wait()
    return false
  }

  /** Hands over all that waits: the connection ends, or its limit does. */
  release(): void {
    this.#stopTimer()
    for (let next = this.#held.shift(); next !== undefined; next = this.#held.shift()) this.#sink.write(next)
    this.#heldBytes = 0
  }

  #pass(buffer: Buffer): boolean {
    this.#allowance.spend(buffer.length)
    return this.#sink.write(buffer)
  }

  #wait(): void {
    this.#stopTimer = this.#clock.after(Math.max(1, this.#allowance.waitMs), () => this.#next())
  }

  #next(): void {
    while (this.#held.length > 0 && this.#allowance.left(this.#clock.monotonic()) >= 1) {
      const next = this.#held.shift()!
      this.#heldBytes -= next.length
      this.#pass(next)
    }
    if (this.#held.length > 0) this.#wait()
    this.#drained()
  }
}
