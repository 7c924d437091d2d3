/** A client that has acknowledged nothing for this many ms has stalled. */
export const STALL_MS = 600
/** A client that acknowledges this many messages together after a stall works in batches. */
const BATCH_MIN = 32
/** Acknowledgements arrive together if each takes at most this many ms, apart from one delay as by Nagle's algorithm. */
const TOGETHER_MS = 2
const DELAY_MS = 60

/** Observes when a client is silent, and whether it acknowledges in batches. Groups choose their members by that. */
export class ClientActivity {
  /** The length of the latest stall. */
  stallMs = 0
  /** When the client last acknowledged, or got a message while it had none. */
  #activeMs = 0
  /** The message that was sent last, or null once it is acknowledged. Older ones in flight were then probably omitted. */
  #newest: number | null = null
  #wasIdle = false
  /** The messages in flight during the latest stall, and how many of them were then acknowledged together. */
  #held = 0
  #together = 0
  #togetherUntilMs = Number.NEGATIVE_INFINITY

  get isBatching(): boolean {
    return this.#together >= BATCH_MIN
  }

  /** The number of messages that the client may need before it acknowledges any. */
  get batch(): number {
    return Math.min(this.#held, 2 * this.#together)
  }

  /** For how many ms the client has acknowledged nothing. Valid only while messages are in flight. */
  silenceMs(nowMs: number): number {
    return nowMs - this.#activeMs
  }

  /** Whether the client is silent although it has enough messages to work on. */
  isStalled(inFlight: number, nowMs: number): boolean {
    if (this.#newest === null) return false
    return inFlight > (this.isBatching ? this.#together : 0) && this.silenceMs(nowMs) >= STALL_MS
  }

  /** When a silent client should be checked again, in ms from now. The interval grows with the silence. */
  checkInMs(nowMs: number): number {
    const silenceMs = this.silenceMs(nowMs)
    return Math.ceil(silenceMs < STALL_MS ? STALL_MS - silenceMs : Math.max(STALL_MS, silenceMs / 4))
  }

  /** @param inFlight includes this message */
  sent(id: number, inFlight: number, nowMs: number): void {
    if (inFlight === 1 || this.#newest === null) this.#activeMs = nowMs
    this.#newest = id
    this.#wasIdle = inFlight === 1 || (this.#wasIdle && inFlight < BATCH_MIN)
  }

  /**
   * Returns the ms of silence that this acknowledgement has ended, alone or together with others.
   * @param inFlight includes this message
   */
  acknowledged(id: number, inFlight: number, nowMs: number): number {
    const silenceMs = this.silenceMs(nowMs)
    this.#activeMs = nowMs
    if (id === this.#newest) this.#newest = null
    if (silenceMs >= STALL_MS) {
      this.stallMs = silenceMs
      this.#held = inFlight
      this.#together = 0
      this.#togetherUntilMs = nowMs + DELAY_MS
    }
    if (this.#together < this.#held && nowMs <= this.#togetherUntilMs + TOGETHER_MS * this.#together) {
      this.#together++
      return this.stallMs
    }
    // A client that promptly acknowledges a few messages does not wait for batches.
    if (this.#wasIdle) this.#held = this.#together = this.stallMs = 0
    return silenceMs
  }
}
