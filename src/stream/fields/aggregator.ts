/** Computes the rows of one interval in bounded memory. It does no I/O, and each call does little work. */
import { createHash } from 'node:crypto'
import { Accumulators } from './accumulators.ts'
import type { IntervalRow } from './rows.ts'

/** The memory of a topic in addition to its text and its slot: a string header, a map entry and a place in the heap. */
const TOPIC_OVERHEAD_BYTES = 80
/** V8 hashes a longer string by its length alone, so a map of such topics would be searched linearly. */
const HASHED_LENGTH_MAX = 16_383

/** Returns whether a query may use this much memory for its topics. */
export type MemoryBudget = (bytes: number) => boolean

/**
 * A pass over an interval keeps the first topics in sort order that fit the budget, and defers the others. The caller
 * adds every message, sorts, takes the rows, and repeats that while {@link endPass} returns true. A topic is thus
 * computed wholly within one pass.
 */
export class Aggregator {
  readonly #accumulators: Accumulators
  readonly #fits: MemoryBudget
  readonly #slots = new Map<string, number>()
  /** The topic in each slot that was ever used. */
  readonly #topics: string[] = []
  readonly #freeSlots: number[] = []
  /** The slots in use. The first `#heapSize` are a max-heap by topic, and the others are sorted. */
  readonly #order: number[] = []
  #heapSize = 0
  #taken = 0
  #topicBytes = 0
  /** This pass covers the topics from `#floor` (inclusive) to `#ceiling` (exclusive). Null is no bound. */
  #floor: string | null = null
  #ceiling: string | null = null
  #keptMessages = 0
  #deferredMessages = 0

  constructor(fields: number, fits: MemoryBudget) {
    this.#accumulators = new Accumulators(fields)
    this.#fits = fits
  }

  /** Slots are reused and never freed, so they count from their first use on. */
  get bytes(): number {
    return this.#topicBytes + this.#topics.length * this.#accumulators.slotBytes
  }

  /** Estimates the passes that must follow this one, from the messages so far. */
  get passesLeft(): number {
    return Math.ceil(this.#deferredMessages / Math.max(1, this.#keptMessages))
  }

  /** The calls of {@link sortNext} and {@link takeRow} that the topics so far need. */
  get piecesLeft(): number {
    return this.#heapSize + this.#order.length - this.#taken
  }

  /** Returns the slot for a message of this topic, or -1 if the topic belongs to another pass. */
  slotFor(topic: string): number {
    if (this.#floor !== null && topic < this.#floor) return -1
    if (this.#ceiling === null || topic < this.#ceiling) {
      const key = keyOf(topic)
      const slot = this.#slots.get(key) ?? this.#insert(key, topic)
      if (slot >= 0) return slot
    }
    this.#deferredMessages++
    return -1
  }

  /** See {@link Accumulators.add}. */
  add(slot: number, numbers: readonly (number | null)[]): void {
    this.#keptMessages++
    this.#accumulators.add(slot, numbers)
  }

  /** Does one step of a heapsort. Returns the topic that it put in place, or null if all are sorted. */
  sortNext(): string | null {
    return this.#heapSize === 0 ? null : this.#topics[this.#moveLargestBehindHeap()]!
  }

  /** Returns the next row after the sort, or null after the last. */
  takeRow(time: string): IntervalRow | null {
    if (this.#taken === this.#order.length) return null
    const slot = this.#order[this.#taken++]!
    const topic = this.#release(slot)
    return { time, topic, messages: this.#accumulators.messages(slot), fields: this.#accumulators.statistics(slot) }
  }

  /** Ends a pass whose rows are all taken. Returns true if the same messages must be added again. */
  endPass(): boolean {
    this.#slots.clear()
    this.#order.length = 0
    this.#taken = 0
    this.#keptMessages = 0
    this.#deferredMessages = 0
    this.#floor = this.#ceiling
    this.#ceiling = null
    return this.#floor !== null
  }

  #insert(key: string, topic: string): number {
    const slot = this.#freeSlots.pop() ?? this.#topics.length
    this.#accumulators.reset(slot)
    this.#slots.set(key, slot)
    this.#topics[slot] = topic
    this.#topicBytes += bytesOf(topic)
    let at = this.#heapSize++
    for (; at > 0 && this.#topicAt((at - 1) >> 1) < topic; at = (at - 1) >> 1) {
      this.#order[at] = this.#order[(at - 1) >> 1]!
    }
    this.#order[at] = slot
    // One topic always stays, so that every pass makes progress.
    while (this.#heapSize > 1 && !this.#fits(this.bytes)) this.#deferLargest()
    return this.#ceiling === null || topic < this.#ceiling ? slot : -1
  }

  #deferLargest(): void {
    const slot = this.#moveLargestBehindHeap()
    this.#order.pop()
    this.#ceiling = this.#release(slot)
    this.#slots.delete(keyOf(this.#ceiling))
    this.#keptMessages -= this.#accumulators.messages(slot)
    this.#deferredMessages += this.#accumulators.messages(slot)
  }

  /** Frees a slot, and returns its topic. */
  #release(slot: number): string {
    const topic = this.#topics[slot]!
    this.#topics[slot] = ''
    this.#topicBytes -= bytesOf(topic)
    this.#freeSlots.push(slot)
    return topic
  }

  #moveLargestBehindHeap(): number {
    const order = this.#order
    const largest = order[0]!
    const size = --this.#heapSize
    const moved = order[size]!
    const topic = this.#topics[moved]!
    let at = 0
    for (let child = 1; child < size; child = 2 * at + 1) {
      if (child + 1 < size && this.#topicAt(child) < this.#topicAt(child + 1)) child++
      if (this.#topicAt(child) < topic) break
      order[at] = order[child]!
      at = child
    }
    order[at] = moved
    order[size] = largest
    return largest
  }

  #topicAt(position: number): string {
    return this.#topics[this.#order[position]!]!
  }
}

/** No topic contains U+0000, so a digest cannot be taken for a topic. */
function keyOf(topic: string): string {
  return topic.length <= HASHED_LENGTH_MAX ? topic : `\0${createHash('sha256').update(topic).digest('base64')}`
}

function bytesOf(topic: string): number {
  return TOPIC_OVERHEAD_BYTES + 2 * topic.length
}
