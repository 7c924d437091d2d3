import type { Clock, Random } from '../../../src/base/time/clock.ts'

export interface NetworkOptions {
  /**
   * Each message is delayed by a random time between the minimum and maximum, which reorders datagrams. Default 0.2 and
   * 5 ms.
   */
  delayMsMin: number
  delayMsMax: number
  /** Percentage of datagrams that are lost. Default 0. */
  lossPercent: number
  duplicatePercent: number
}

/** The extra delay and the loss of one direction between two endpoints. */
export interface SlowPath {
  delayMs: number
  lossPercent: number
}

export type Receive = (from: string, message: unknown) => void

/**
 * A simulated network between named endpoints. Datagrams may be lost, duplicated and reordered. Stream messages arrive
 * once and in order, unless the path is cut. A cut affects only one direction.
 */
export class Network {
  readonly options: NetworkOptions
  readonly #clock: Clock
  readonly #random: Random
  readonly #endpoints = new Map<string, { receive: Receive }>()
  readonly #cuts = new Set<string>()
  readonly #slowPaths = new Map<string, SlowPath>()
  /** When the last message of each stream arrives. */
  readonly #streams = new Map<string, number>()
  sent = 0
  lost = 0

  constructor(clock: Clock, random: Random, options: Partial<NetworkOptions> = {}) {
    this.#clock = clock
    this.#random = random
    this.options = { delayMsMin: 0.2, delayMsMax: 5, lossPercent: 0, duplicatePercent: 0, ...options }
  }

  /** Registers the receiver for `name`, replacing any earlier one. */
  attach(name: string, receive: Receive): void {
    this.#endpoints.set(name, { receive })
  }

  detach(name: string): void {
    this.#endpoints.delete(name)
  }

  /** Sends a datagram. */
  send(from: string, to: string, message: unknown): void {
    this.sent++
    const { delayMs = 0, lossPercent = 0 } = this.#slowPaths.get(`${from}>${to}`) ?? {}
    if (this.#percent(this.options.lossPercent + lossPercent)) {
      this.lost++
      return
    }
    const copies = this.#percent(this.options.duplicatePercent) ? 2 : 1
    for (let copy = 0; copy < copies; copy++) this.#deliver(from, to, message, this.#delayMs() + delayMs)
  }

  /** Sends a message on the ordered stream between two endpoints. */
  stream(from: string, to: string, message: unknown): void {
    this.sent++
    const way = `${from}>${to}`
    const nowMs = this.#clock.monotonic()
    const atMs = Math.max(nowMs + this.#delayMs(), this.#streams.get(way) ?? 0)
    this.#streams.set(way, atMs)
    this.#deliver(from, to, message, atMs - nowMs)
  }

  /** Cuts one direction. Messages in flight on it are lost. */
  cut(from: string, to: string): void {
    this.#cuts.add(`${from}>${to}`)
  }

  /** Delays and drops the datagrams of one direction. Null restores it. */
  slow(from: string, to: string, path: SlowPath | null): void {
    if (path === null) this.#slowPaths.delete(`${from}>${to}`)
    else this.#slowPaths.set(`${from}>${to}`, path)
  }

  /** Undoes {@link cut}. */
  join(from: string, to: string): void {
    this.#cuts.delete(`${from}>${to}`)
  }

  /** Cuts both ways between everyone in `left` and everyone in `right`. */
  partition(left: readonly string[], right: readonly string[]): void {
    for (const a of left) {
      for (const b of right) {
        this.cut(a, b)
        this.cut(b, a)
      }
    }
  }

  heal(): void {
    this.#cuts.clear()
  }

  #deliver(from: string, to: string, message: unknown, delayMs: number): void {
    const target = this.#endpoints.get(to)
    this.#clock.after(delayMs, () => {
      const same = target !== undefined && this.#endpoints.get(to) === target
      if (same && !this.#cuts.has(`${from}>${to}`)) target.receive(from, message)
      else this.lost++
    })
  }

  #delayMs(): number {
    const { delayMsMin, delayMsMax } = this.options
    return delayMsMin + this.#random.float() * (delayMsMax - delayMsMin)
  }

  #percent(percent: number): boolean {
    return percent > 0 && this.#random.float() * 100 < percent
  }
}
