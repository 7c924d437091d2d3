import type { Clock } from '../../base/clock.ts'
import { TenantFairQueue } from '../../base/fair-queue.ts'

/**
 * Number of queue entries that the read scheduler requests from storage in one round. They take a few milliseconds to
 * read and send.
 */
const ROUND_ENTRIES = 128
/**
 * The fixed overhead of one read from a stored queue, expressed as a number of entries. It counts towards the limit on
 * the entries read per round, `ROUND_ENTRIES`.
 */
const READ_ENTRIES = 4
/**
 * Queue reads are started in rounds. This is the longest time in ms that the next round waits for the previous one to
 * finish. A read can be slow if its range is remote or has no leader.
 */
const ROUND_MS = 4
/**
 * Limits reads of session queues that another node stores: at most this many entries may be requested from one node and
 * not yet received. If its disk is slow, further reads wait here instead of being sent and timing out.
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
 * Throttles reads of stored queues, in round-robin order over nodes and, for each node, over tenants.
 *
 * After an outage, thousands of sessions read their queues at the same time. If each read a page in every event loop
 * turn, publishers would wait a second for their acknowledgements until the sessions had caught up (bench: `long`).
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
   * Schedules a read from a stored message queue. Reads run in rounds with a limited number of entries. This one starts
   * immediately if the current round is below that limit.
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
    // Deleting and re-inserting a node moves it to the end of the Map, so this loop serves the nodes in round-robin
    // order.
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
