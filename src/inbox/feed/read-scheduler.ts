import type { Clock } from '../../base/clock.ts'
import { TenantFairQueue } from '../../base/fair-queue.ts'

/**
 * Reads of stored queues are throttled by starting them in rounds. This is the budget of queue entries for one round.
 * That many take a few milliseconds to read and send.
 */
const ROUND_ENTRIES = 128
/**
 * Each read of a stored queue has a fixed cost. To account for it, a read is charged this many extra entries against
 * the budget `ROUND_ENTRIES`.
 */
const READ_ENTRIES = 4
/**
 * Reads of stored queues are started in rounds, and a round normally waits for the previous one to finish. It waits at
 * most this many ms, because one read can be slow if its range is on another node or has no leader.
 */
const ROUND_MS = 4
/**
 * Maximum number of queue entries that may be requested from one node and not yet received. If that node's disk is
 * slow, further reads of its session queues wait locally, instead of being sent and timing out.
 */
const OUTSTANDING_ENTRIES_MAX = 2_048

export interface PageRead {
  readonly tenant: string
  /** The node that is expected to serve this read of a stored queue. */
  readonly source: string
  /**
   * Starts reading a page of a stored queue, and calls `done` asynchronously on success or failure. Returns the number
   * of entries requested, or 0 if no read was started.
   */
  begin(done: () => void): number
}

interface Source {
  readonly waiting: TenantFairQueue<PageRead>
  outstanding: number
}

/**
 * Throttles reads of stored session queues. For fairness, the nodes that store the queues take turns, and so do the
 * tenants on each node.
 *
 * After an outage, thousands of sessions read their queues at the same time. Without throttling, they would overload
 * the event loop, and publishers would wait a second for each acknowledgement until the sessions had caught up (bench:
 * `long`).
 */
export class QueueReadScheduler {
  readonly #clock: Pick<Clock, 'after'>
  /** The nodes for which reads of stored queues are waiting or in flight, in round-robin order. */
  readonly #sources = new Map<string, Source>()
  #round = { entries: 0, open: 0 }
  #stopTimer: (() => void) | null = null

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /**
   * Schedules a read from a stored message queue. To throttle reads, they are started in rounds, each with a budget of
   * queue entries. The read can start immediately if the current round has budget left.
   */
  add(read: PageRead): void {
    let source = this.#sources.get(read.source)
    if (source === undefined)
      this.#sources.set(read.source, (source = { waiting: new TenantFairQueue(), outstanding: 0 }))
    source.waiting.push(read)
    this.#fill()
  }

  stop(): void {
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  #fill(): void {
    // Serve the cluster nodes that store the queues in round-robin order. When a node is served, its entry is deleted
    // and inserted again, which moves it to the end of the Map.
    for (const [name, source] of this.#sources) {
      if (source.waiting.count + source.outstanding === 0) this.#sources.delete(name)
      if (source.waiting.count === 0 || source.outstanding >= OUTSTANDING_ENTRIES_MAX) continue
      if (this.#round.entries >= ROUND_ENTRIES) {
        this.#stopTimer ??= this.#clock.after(ROUND_MS, () => this.#next())
        return
      }
      this.#sources.delete(name)
      this.#sources.set(name, source)
      this.#begin(source)
    }
  }

  #begin(source: Source): void {
    const round = this.#round
    const entries = source.waiting.take().begin(() => {
      source.outstanding -= READ_ENTRIES + entries
      if (--round.open === 0 && round === this.#round) this.#next()
      else this.#fill()
    })
    if (entries === 0) return
    round.open++
    round.entries += READ_ENTRIES + entries
    source.outstanding += READ_ENTRIES + entries
  }

  #next(): void {
    this.stop()
    this.#round = { entries: 0, open: 0 }
    this.#fill()
  }
}
