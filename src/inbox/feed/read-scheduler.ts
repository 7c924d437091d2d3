import type { Clock } from '../../base/clock.ts'
import { TenantFairQueue } from '../../base/fair-queue.ts'

/**
 * Reads of queued messages are throttled by starting them in rounds, each for at most this many messages. That many
 * take a few milliseconds to read and send.
 */
const ROUND_ENTRIES = 128
/** For throttling, each read of a message queue counts as this many extra messages, to account for its fixed cost. */
const READ_ENTRIES = 4
/**
 * Maximum time in ms that a round of reads from message queues waits for the previous round to finish. Otherwise one
 * slow read, for example from a Raft group without a leader, would hold up all others.
 */
const ROUND_MS = 4
/**
 * Maximum number of queued messages that this node may have requested from one node and not yet received. If that
 * node's disk is slow, further reads wait here instead of timing out there.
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
 * Throttles how fast persistent sessions read their queued messages. The nodes that store the queues take turns, and so
 * do the tenants on each node.
 *
 * After an outage, thousands of sessions catch up at once. Unthrottled, they would overload the event loop and delay
 * each acknowledgement to a publisher by a second (benchmark `long`).
 */
export class QueueReadScheduler {
  readonly #clock: Pick<Clock, 'after'>
  /** The nodes from which queued messages are being read or waiting to be read, in round-robin order. */
  readonly #sources = new Map<string, Source>()
  #round = { entries: 0, open: 0 }
  #stopTimer: (() => void) | null = null

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /** Starts a read of queued messages now, or delays it if too many messages are already being read. */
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
