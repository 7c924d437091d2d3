import type { Clock } from '../base/clock.ts'
import type { ConnectorBacklog, InboxKey } from './contract.ts'
import type { InboxRanges } from './feed/types.ts'
import { throughPartitions } from './partitions/tree.ts'
import { inboxStart } from './store/schema.ts'

/** Interval in ms between the probes that check whether full queues accept messages again. */
const PROBE_MS = 100
/** Maximum probes in flight. If more queues are full, they take turns. */
const PROBES_MAX = 256
/** A queue is forgotten when no message has been published to it for this long. */
const IDLE_MS = 60_000

interface FullQueue {
  readonly key: InboxKey
  usedAtMs: number
}

/**
 * The queues that have refused a message from this node. The node refuses their publishers before any subscriber gets
 * the message, until a query shows that the queue accepts messages again.
 */
export class FullQueues {
  readonly #ranges: Pick<InboxRanges, 'query'>
  readonly #clock: Clock
  readonly #queues = new Map<string, FullQueue>()
  /** The queues that have no probe in flight, in the order of their turns. */
  readonly #waiting = new Set<FullQueue>()
  #cancelTimer: (() => void) | null = null
  #isClosed = false

  constructor(ranges: Pick<InboxRanges, 'query'>, clock: Clock) {
    this.#ranges = ranges
    this.#clock = clock
  }

  get size(): number {
    return this.#queues.size
  }

  has(key: InboxKey): boolean {
    const queue = this.#queues.size === 0 ? undefined : this.#queues.get(nameOf(key))
    if (queue !== undefined) queue.usedAtMs = this.#clock.monotonic()
    return queue !== undefined
  }

  add(key: InboxKey): void {
    if (this.has(key)) return
    const queue = { key, usedAtMs: this.#clock.monotonic() }
    this.#queues.set(nameOf(key), queue)
    this.#waiting.add(queue)
    this.#schedule()
  }

  close(): void {
    this.#isClosed = true
    this.#cancelTimer?.()
  }

  #schedule(): void {
    if (this.#isClosed || this.#waiting.size === 0) return
    this.#cancelTimer ??= this.#clock.after(PROBE_MS, () => {
      this.#cancelTimer = null
      for (const queue of this.#waiting) {
        if (this.#queues.size - this.#waiting.size >= PROBES_MAX) break
        void this.#probe(queue)
      }
    })
  }

  async #probe(queue: FullQueue): Promise<void> {
    this.#waiting.delete(queue)
    const root = inboxStart(queue.key.tenant, queue.key.inbox)
    // If the queue cannot be read, stop treating it as full. The next insert then goes to storage, so that its caller
    // gets the real error.
    const backlogs = await throughPartitions(root, (key) => this.#ranges.query(key, { type: 'backlog', key })).catch(
      () => [],
    )
    const isUsed = this.#clock.monotonic() - queue.usedAtMs < IDLE_MS
    if (isUsed && backlogs.some(({ result }) => (result as ConnectorBacklog | null)?.refuses)) this.#waiting.add(queue)
    else this.#queues.delete(nameOf(queue.key))
    this.#schedule()
  }
}

function nameOf({ tenant, inbox }: InboxKey): string {
  return `${tenant}\0${inbox}`
}
