/** Hot path (benchmark: `insert`): a queue without expiring messages costs at most one failed lookup per batch. */

import { heapCapacity } from '../../base/collections/capacity.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { NEVER } from '../queue/store/queue-expiry.ts'
import type { QueueState } from '../queue/store/queue-record.ts'
import { keyOf } from '../store/schema.ts'

/** Maximum memory of the index. A scan finds the queues that it omits. */
const INDEX_BYTES_MAX = 32 * 1024 * 1024
/** The memory of one queue in the index, without its name. */
const QUEUE_BYTES = 250
/** A pass that rereads live entries follows the last one after this long for each, or after one arrival for every 8. */
const REST_MS_PER_REREAD = 1
const REREADS_PER_ARRIVAL = 8
/** The wait after a pass that changes nothing, as when a stalled consumer holds the expired messages, doubles up to this. */
const IDLE_MS_MAX = 60_000
const IDLE_MS_MIN = 1_000

/** Decides when one queue needs the next step of an expiry pass. */
export class ExpiringQueue {
  readonly name: string
  messages = 0
  bytes = 0
  isRunning = false
  #tail = 0
  #expiresAtMs = 0
  /** An upper bound of the live entries that a pass reads. */
  #rereads = 0
  #sweptAtMs = Number.NEGATIVE_INFINITY
  #sweptTail = 0
  #idleMs = 0

  constructor(name: string) {
    this.name = name
  }

  get dueMs(): number {
    if (this.isRunning) return 0
    const isPaidFor = (this.#tail - this.#sweptTail) * REREADS_PER_ARRIVAL >= this.#rereads
    const restMs = Math.max(this.#idleMs, isPaidFor ? 0 : this.#rereads * REST_MS_PER_REREAD)
    return Math.max(this.#expiresAtMs, this.#sweptAtMs + restMs)
  }

  record({ messages, bytes, tail, window, upkeep }: QueueState): this {
    const { from, dueMs, pausedUntilMs, cursor, sortedFrom } = upkeep!.expiry!
    if (messages !== this.messages || tail !== this.#tail) this.#idleMs = 0
    this.messages = messages
    this.bytes = bytes
    this.isRunning = cursor > 0
    this.#tail = tail
    this.#expiresAtMs = Math.max(dueMs, pausedUntilMs)
    this.#rereads = Math.max(0, Math.min(messages, Math.max(sortedFrom, window) - from))
    return this
  }

  /** Called before a step is proposed. */
  swept(nowMs: number): void {
    if (!this.isRunning) this.#idleMs = Math.min(IDLE_MS_MAX, Math.max(IDLE_MS_MIN, 2 * this.#idleMs))
    this.#sweptAtMs = nowMs
    this.#sweptTail = this.#tail
  }
}

export function hasExpiringMessages(queue: QueueState | null): queue is QueueState {
  return queue !== null && queue.messages > 0 && (queue.upkeep?.expiry ?? null) !== null
}

/** The queues in this node's replicas whose messages expire. Followers keep it too, so a new leader needs no scan. */
export class ExpiringQueues {
  /** Called when a queue is due before the time that {@link due} has last returned. */
  onEarlier: (dueMs: number) => void = () => {}
  /** The earliest time at which an omitted queue is due. A scan resets it when it begins. */
  omittedDueMs = NEVER
  readonly #queues = new Map<string, ExpiringQueue>()
  readonly #bytesMax: number
  #bytes = 0
  #nextMs = NEVER

  constructor(bytesMax = heapCapacity(INDEX_BYTES_MAX)) {
    this.#bytesMax = bytesMax
  }

  set(name: string, state: QueueState | null): void {
    if (!hasExpiringMessages(state)) return this.delete(name)
    let queue = this.#queues.get(name)
    const isOmitted = queue === undefined && this.#bytes >= this.#bytesMax
    if (queue === undefined && !isOmitted) {
      this.#queues.set(name, (queue = new ExpiringQueue(name)))
      this.#bytes += QUEUE_BYTES + name.length
    }
    const dueMs = queue?.record(state).dueMs ?? new ExpiringQueue(name).record(state).dueMs
    if (isOmitted) this.omittedDueMs = Math.min(this.omittedDueMs, dueMs)
    if (dueMs < this.#nextMs) this.onEarlier((this.#nextMs = dueMs))
  }

  has(name: string): boolean {
    return this.#queues.has(name)
  }

  /** Adds a queue that a scan has found. The scan reads a snapshot, so a change since then is newer. */
  found(name: string, state: QueueState): void {
    if (!this.has(name)) this.set(name, state)
  }

  delete(name: string): void {
    if (this.#queues.size > 0 && this.#queues.delete(name)) this.#bytes -= QUEUE_BYTES + name.length
  }

  deleteWithin(bounds: Bounds): void {
    for (const name of this.#queues.keys()) if (within(keyOf(name), bounds)) this.delete(name)
  }

  /** Returns the queues that are due, and the earliest time of any queue, which is `NEVER` if there is none. */
  due(nowMs: number): { queues: ExpiringQueue[]; nextMs: number } {
    const queues: ExpiringQueue[] = []
    this.#nextMs = this.omittedDueMs
    for (const queue of this.#queues.values()) {
      const { dueMs } = queue
      if (dueMs <= nowMs) queues.push(queue)
      this.#nextMs = Math.min(this.#nextMs, dueMs)
    }
    return { queues, nextMs: this.#nextMs }
  }
}
