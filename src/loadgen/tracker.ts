/**
 * Tracks one stream of numbered messages, and counts those received, duplicated, reordered and lost.
 *
 * `accept` returns how many messages are no longer in flight, so that the publisher can send that many more. Skipped
 * sequence numbers are included, so that dropped messages cannot stall the benchmark.
 *
 * Hot path: one `accept` per received message, 2 to 4 ns when in order.
 */
export interface Tracker {
  received: number
  duplicated: number
  outOfOrder: number
  accept(sequence: number, member: number): number
  /**
   * Stops waiting for the benchmark's missing messages with a sequence number less than `below`, and returns their
   * count. This unblocks a publisher that is waiting for their delivery. If they still arrive, they count as received.
   */
  giveUp(below: number): number
  /**
   * Returns how many of the benchmark's messages never arrived.
   * @param sent the number of messages that were published
   */
  lost(sent: number): number
}

/** A tracker of all messages of one publisher. */
export interface PublisherTracker extends Tracker {
  /** Whether a message is known to have arrived. */
  has(sequence: number): boolean
  /** The broker has passed every message below this sequence number, so a missing one is not merely delayed. */
  readonly passed: number
}

/**
 * Maximum number of missing sequence numbers to remember. If a message that is not remembered arrives late, it counts
 * as a duplicate.
 */
const missingMax = 1_000_000

/**
 * Messages carry only the low 32 bits of their sequence number. Restores the full number by choosing the candidate
 * nearest to `expected`.
 */
function unwrap(sequence: number, expected: number): number {
  return expected - sequence < 2 ** 31 ? sequence : sequence + Math.round((expected - sequence) / 2 ** 32) * 2 ** 32
}

/** Tracks a publisher's messages that all go to one subscriber and should arrive in order. */
export class OrderedTracker implements PublisherTracker {
  received = 0
  duplicated = 0
  outOfOrder = 0
  #next = 0
  /** The highest sequence number received. After `giveUp`, it can be far below the next expected one. */
  #highest = -1
  readonly #missing = new Set<number>()

  accept(sequence: number): number {
    if (sequence !== this.#next) return this.#irregular(unwrap(sequence, this.#next))
    this.#next = sequence + 1
    this.#highest = sequence
    this.received++
    return 1
  }

  giveUp(below: number): number {
    const given = Math.max(0, below - this.#next)
    this.#skipTo(below)
    return given
  }

  lost(sent: number): number {
    return sent - this.received
  }

  get passed(): number {
    return this.#highest + 1
  }

  has(sequence: number): boolean {
    return sequence < this.#next && this.#missing.size < missingMax && !this.#missing.has(sequence)
  }

  #irregular(sequence: number): number {
    if (sequence >= this.#next) {
      const settled = sequence + 1 - this.#next
      this.#skipTo(sequence)
      this.#next = sequence + 1
      this.#highest = sequence
      this.received++
      return settled
    }
    if (this.#missing.delete(sequence)) {
      this.received++
      if (sequence > this.#highest) this.#highest = sequence
      else this.outOfOrder++
    } else {
      this.duplicated++
    }
    return 0
  }

  #skipTo(sequence: number): void {
    for (; this.#next < sequence && this.#missing.size < missingMax; this.#next++) this.#missing.add(this.#next)
    this.#next = Math.max(this.#next, sequence)
  }
}

/**
 * Counts the benchmark messages that the members of a shared subscription receive. Losses and duplicates are detected
 * across all members. Order is checked per member, because a shared subscription guarantees no other order.
 */
export class SharedTracker implements PublisherTracker {
  received = 0
  duplicated = 0
  outOfOrder = 0
  /** The first sequence number of the window. Messages with lower numbers have arrived, or are in `#missing`. */
  #base = 0
  readonly #missing = new Set<number>()
  readonly #window: Uint8Array
  readonly #highest: Float64Array

  /**
   * @param windowMin the minimum number of sequence numbers to track, which is rounded up to a power of two. Pass the
   * maximum number of messages in flight.
   */
  constructor(members: number, windowMin: number) {
    this.#window = new Uint8Array(2 ** Math.ceil(Math.log2(windowMin)))
    this.#highest = new Float64Array(members).fill(-1)
  }

  accept(stamped: number, member: number): number {
    const sequence = unwrap(stamped, this.#base)
    const window = this.#window
    const mask = window.length - 1
    const skipped = this.giveUp(sequence - mask)
    const late = sequence < this.#base
    if (late ? !this.#missing.delete(sequence) : window[sequence & mask] === 1) {
      this.duplicated++
      return skipped
    }
    if (sequence > this.#highest[member]!) this.#highest[member] = sequence
    else this.outOfOrder++
    this.received++
    if (late) return skipped
    window[sequence & mask] = 1
    while (window[this.#base & mask] === 1) {
      window[this.#base & mask] = 0
      this.#base++
    }
    return skipped + 1
  }

  giveUp(below: number): number {
    const mask = this.#window.length - 1
    let given = 0
    for (; this.#base < below; this.#base++) {
      if (this.#window[this.#base & mask] === 0) {
        given++
        if (this.#missing.size < missingMax) this.#missing.add(this.#base)
      }
      this.#window[this.#base & mask] = 0
    }
    return given
  }

  lost(sent: number): number {
    return sent - this.received
  }

  /** Any member may still get a message that follows its own last one. */
  get passed(): number {
    return this.#highest.reduce((lowest, each) => Math.min(lowest, each)) + 1
  }

  has(sequence: number): boolean {
    const { length } = this.#window
    if (sequence < this.#base) return this.#missing.size < missingMax && !this.#missing.has(sequence)
    return sequence < this.#base + length && this.#window[sequence & (length - 1)] === 1
  }
}

/**
 * For fan-out benchmarks: counts a message as finished once all `copies` subscribers have received it or counted it as
 * lost.
 */
export class CopyCounter {
  readonly #counts: Uint32Array
  readonly #next: Float64Array
  readonly #copies: number

  /**
   * @param windowMin how many messages must be tracked at once, each with a count of the subscribers that are done with
   * it. Pass the maximum number of messages in flight.
   */
  constructor(copies: number, windowMin: number) {
    this.#copies = copies
    this.#counts = new Uint32Array(2 ** Math.ceil(Math.log2(windowMin)))
    this.#next = new Float64Array(copies)
  }

  /**
   * Records that the benchmark subscriber with index `copy` has received or lost its next `count` messages. Returns how
   * many of those messages no subscriber is still waiting for.
   */
  settle(copy: number, count: number): number {
    const mask = this.#counts.length - 1
    let complete = 0
    let sequence = this.#next[copy]!
    for (let i = 0; i < count; i++, sequence++) {
      if (++this.#counts[sequence & mask]! === this.#copies) {
        this.#counts[sequence & mask] = 0
        complete++
      }
    }
    this.#next[copy] = sequence
    return complete
  }
}
