import { crossed, thresholds } from '../../domain/thresholds.ts'
import { servingBoth } from '../../inbox/index.ts'
import type { RetainedParts } from './retained-parts.ts'
import type { RetainedScan } from './retained-scan.ts'

/** A read can finish without any I/O, so the queue yields after this many filters. */
const FILTERS_PER_TURN = 64

interface Listener {
  failed(scan: RetainedScan, error: unknown): void
  /** Called once for each scan, when it offers no further message. */
  ended(scan: RetainedScan): void
  idle(): void
}

/** Runs a connection's scans one after another, and reads the first pages of the next ones ahead. */
export class ScanQueue {
  current: RetainedScan | null = null
  readonly #parts: RetainedParts
  readonly #listener: Listener
  /** All scans that are `reading`, including those that wait for the held messages before their place. */
  readonly #reading = new Set<RetainedScan>()
  /** The scans that wait for the current one, by filter. A filter that is subscribed again meanwhile is served once. */
  readonly #next = new Map<string, RetainedScan>()

  constructor(parts: RetainedParts, listener: Listener) {
    this.#parts = parts
    this.#listener = listener
  }

  /** A cancelled scan counts until it is its turn. */
  get waiting(): number {
    return Math.max(this.#next.size, this.#reading.size - Number(this.current?.state === 'reading'))
  }

  add(scan: RetainedScan): void {
    const { order } = this.#parts
    this.#reading.add(scan)
    // A read that began only after the earlier places would make live messages wait for one read after another.
    if (order.bytes > 0 && this.waiting <= thresholds.filtersAheadMax) scan.readAhead()
    if (!order.afterHeld(scan.place, () => this.#start(scan))) this.#start(scan)
  }

  unsubscribed(filters: readonly string[]): void {
    for (const scan of [this.current, ...filters.map((filter) => this.#next.get(filter))])
      if (scan && !scan.isWanted) this.#end(scan, 'cancelled')
  }

  /** The unfinished scans never end, so their subscriptions stay pending. */
  close(): void {
    for (const scan of this.#reading) scan.close()
    this.#reading.clear()
  }

  #start(scan: RetainedScan): void {
    const replaced = this.#next.get(scan.filter)
    this.#next.set(scan.filter, scan)
    if (replaced?.state === 'reading') {
      scan.options = servingBoth(replaced.options, scan.options)
      this.#end(replaced, 'read')
    }
    if (this.current === null) void this.#run()
  }

  async #run(): Promise<void> {
    const { client, deps, order } = this.#parts
    let finished = 0
    for (const scan of this.#next.values()) {
      this.#next.delete(scan.filter)
      this.current = scan
      if (Math.min(finished, this.#next.size) > thresholds.filtersAheadMax) crossed('filtersAheadMax')
      const ahead = Math.min(finished++, thresholds.filtersAheadMax)
      for (const later of this.#next.values().take(ahead)) if (later.isWanted) later.readAhead()
      await scan.run().catch((error: unknown) => this.#listener.failed(scan, error))
      this.#end(scan, 'read')
      if (finished % FILTERS_PER_TURN === 0) await deps.scheduler.turn('background', client.tenant)
      if (order.isClosed) return
    }
    this.current = null
    this.#listener.idle()
  }

  #end(scan: RetainedScan, state: 'read' | 'cancelled'): void {
    if (scan.state !== 'cancelled') scan.state = state
    if (!this.#reading.delete(scan)) return
    scan.close()
    this.#listener.ended(scan)
  }
}
