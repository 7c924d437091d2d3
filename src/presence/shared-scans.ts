/**
 * Runs the scans behind the counts and the sorted lists, and shares their results between requests. A scan runs in the
 * background, so a request waits only briefly. It then gets the previous result, if there is one, and the progress.
 */

import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { AWAITED, extendRest } from '../base/scheduling/rest.ts'
import { type Clock, sleep, within } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { PresenceState } from '../domain/presence.ts'
import type { Retain, RetainStats } from '../retain/index.ts'
import { FairPool, type Share, tenantHolder } from '../rpc/access/fair-pool.ts'
import type { OfflineOrder, Position } from './offline-window.ts'
import { PresenceScan, type ScanScope } from './scan.ts'

/** Maximum time that a request waits for a scan. */
const WAIT_MS = 1_000
/** A result is reused for this many times the cost of its scan, so constant polling takes a twentieth of a core. */
export const REUSE_FACTOR = 20
export const REUSE_MS_MIN = 1_000
const RETRY_MS = 1_000
/** A scan ends after this long without a request, unless it covers the whole tenant and is making progress. */
const ABANDON_MS = 15_000
const SCANS_MAX = 16
/** A result is dropped after this long without a request, or earlier if all results exceed their size. */
const KEEP_MS = 900_000
const SWEEP_MS = 60_000
const RESULTS_BYTES_MAX = 32 * 1024 * 1024
/** The bytes charged for each result in addition to its states, which limits the number of results. */
const RESULT_BYTES = 32 * 1024

export interface ScanStatus {
  /** The time since the start of the scan that gave the result, or null if there is no result yet. */
  ageMs: number | null
  /** The states that the scan in progress has read, or null if there is none. */
  scanned: number | null
  /** The tenant's retained messages at the time of the result. */
  usage: RetainStats | null
}

export interface SortedQuery extends Omit<ScanScope, 'from'> {
  order: OfflineOrder
  after: Position | null
  limit: number
}

interface Run {
  scan: PresenceScan
  startedMs: number
  costMs: number
  /** The error of the latest step, which is being retried. */
  failure: unknown
  share: Share
  done: Promise<void>
}

interface Entry {
  key: string
  scope: ScanScope
  requestedMs: number
  result: { scan: PresenceScan; startedMs: number; staleMs: number; bytes: number } | null
  run: Run | null
}

export class SharedScans {
  readonly #retain: Pick<Retain, 'match' | 'usage'>
  readonly #clock: Clock
  /** The entries by scope, the least recently requested first. */
  readonly #entries = new Map<string, Entry>()
  readonly #pool = new FairPool({
    capacity: SCANS_MAX,
    reserve: 0,
    refusal: 'Too many scans of presence states are in progress on this node: retry later',
  })
  /** No scan takes its next step before this time. All scans share one pace. */
  #reservedUntilMs = 0
  readonly #sweeps: BackgroundTask

  constructor(retain: Pick<Retain, 'match' | 'usage'>, clock: Clock) {
    this.#retain = retain
    this.#clock = clock
    this.#sweeps = new BackgroundTask(clock, () => this.#sweep())
  }

  /** Returns the numbers of online and offline clients, which are null until the first scan is complete. */
  async count(scope: Omit<ScanScope, 'from'>): Promise<{ online: number | null; offline: number | null } & ScanStatus> {
    const entry = this.#entryOf({ ...scope, from: null })
    await this.#refresh(entry)
    const scan = entry.result?.scan
    return { online: scan?.online ?? null, offline: scan?.offline ?? null, ...this.#statusOf(entry) }
  }

  /** Returns a page of offline clients. It is empty, with `hasMore`, until a scan that covers it is complete. */
  async page(query: SortedQuery): Promise<{ clients: PresenceState[]; hasMore: boolean } & ScanStatus> {
    const first = this.#entryFor(query)
    await this.#refresh(first)
    // The new result may no longer reach this page.
    const entry = this.#entryFor(query)
    if (entry !== first) await this.#refresh(entry)
    return { ...(pageOf(entry, query) ?? { clients: [], hasMore: true }), ...this.#statusOf(entry) }
  }

  /** Drops the scans and results of a deleted tenant. */
  forget(tenant: string): void {
    for (const entry of this.#entries.values()) if (entry.scope.tenant === tenant) this.#drop(entry)
  }

  stop(): void {
    for (const entry of this.#entries.values()) this.#drop(entry)
    this.#sweeps.stop()
  }

  /** Returns the entry with the newest result that holds the whole page, or else the entry that begins at the page. */
  #entryFor(query: SortedQuery): Entry {
    const { tenant, patterns, prefix, order, after, limit } = query
    const candidates = [...this.#entries.values()].filter(
      ({ scope, result }) =>
        result !== null &&
        scope.tenant === tenant &&
        prefix.startsWith(scope.prefix) &&
        scope.patterns.join('\0') === patterns.join('\0'),
    )
    const covering = candidates
      .sort((a, b) => b.result!.startedMs - a.result!.startedMs)
      .find((entry) => {
        const page = pageOf(entry, query)
        return page !== null && (page.clients.length === limit || !page.hasMore)
      })
    return this.#entryOf(covering?.scope ?? { tenant, patterns, prefix, from: after && { order, after } })
  }

  /** Returns the entry of a scope, and marks it as requested. */
  #entryOf(scope: ScanScope): Entry {
    const key = JSON.stringify([scope.tenant, scope.prefix, scope.from])
    let entry = this.#entries.get(key)
    if (entry === undefined || entry.scope.patterns.join('\0') !== scope.patterns.join('\0')) {
      if (entry !== undefined) this.#drop(entry)
      entry = { key, scope, requestedMs: 0, result: null, run: null }
    }
    entry.requestedMs = this.#clock.monotonic()
    this.#entries.delete(key)
    this.#entries.set(key, entry)
    return entry
  }

  /** Starts a scan unless the result can be reused, and waits briefly for it. */
  async #refresh(entry: Entry): Promise<void> {
    const nowMs = this.#clock.monotonic()
    if (entry.run === null && nowMs >= (entry.result?.staleMs ?? nowMs)) this.#start(entry)
    const { run, result } = entry
    if (run === null) return
    // With a result to return, a request waits only for a scan that may turn out to be short.
    const waitMs = result === null ? WAIT_MS : run.startedMs + WAIT_MS - nowMs
    if (waitMs > 0) await within(this.#clock, waitMs, run.done)
    if (run.failure !== null) throw run.failure
  }

  #start(entry: Entry): void {
    let share: Share
    try {
      share = this.#pool.take(tenantHolder(entry.scope.tenant), 1, () => this.#end(entry))
    } catch (error) {
      if (entry.result !== null) return
      this.#drop(entry)
      throw error
    }
    const scan = new PresenceScan(entry.scope)
    const run: Run = {
      scan,
      startedMs: this.#clock.monotonic(),
      costMs: 0,
      failure: null,
      share,
      done: Promise.resolve(),
    }
    entry.run = run
    run.done = this.#run(entry, run)
  }

  async #run(entry: Entry, run: Run): Promise<void> {
    const clock = this.#clock
    const { scan, startedMs } = run
    const isWhole = entry.scope.prefix === '' && entry.scope.from === null
    for (let isComplete = false; !isComplete;) {
      const pauseMs = run.failure === null ? this.#reservedUntilMs - clock.monotonic() : RETRY_MS
      await sleep(clock, Math.max(0, pauseMs))
      if (entry.run !== run) return
      const beganMs = clock.monotonic()
      if (beganMs - entry.requestedMs > ABANDON_MS && (!isWhole || run.failure !== null)) return this.#end(entry)
      try {
        isComplete = await scan.step(this.#retain)
        run.failure = null
      } catch (error) {
        run.failure = error
      }
      const stepMs = clock.monotonic() - beganMs
      // A longer step has waited, as for an election.
      run.costMs += Math.min(stepMs, AWAITED.msMax)
      this.#reservedUntilMs = extendRest(this.#reservedUntilMs, clock.monotonic(), AWAITED, stepMs)
      if (entry.run !== run) return
    }
    const staleMs = clock.monotonic() + Math.max(REUSE_MS_MIN, REUSE_FACTOR * run.costMs)
    const bytes = [...scan.windows.values()].reduce((sum, window) => sum + window.bytes, RESULT_BYTES)
    entry.result = { scan, startedMs, staleMs, bytes }
    this.#end(entry)
    this.#sweeps.run()
  }

  /** Ends an entry's scan. An entry without a result is removed. */
  #end(entry: Entry): void {
    entry.run?.share.release()
    entry.run = null
    if (entry.result === null) this.#entries.delete(entry.key)
  }

  #drop(entry: Entry): void {
    this.#end(entry)
    this.#entries.delete(entry.key)
  }

  /** Drops the results that are unused or do not fit. The tenant that holds the most loses its oldest first. */
  #sweep(): number | null {
    const nowMs = this.#clock.monotonic()
    const held = new Map<TenantId, { bytes: number; entries: Entry[] }>()
    let bytes = 0
    for (const entry of this.#entries.values()) {
      if (nowMs - entry.requestedMs > KEEP_MS && entry.run === null) this.#drop(entry)
      else if (entry.result !== null) {
        const own = held.getOrInsert(entry.scope.tenant, { bytes: 0, entries: [] })
        own.entries.push(entry)
        own.bytes += entry.result.bytes
        bytes += entry.result.bytes
      }
    }
    while (bytes > RESULTS_BYTES_MAX) {
      const largest = [...held.values()].reduce((a, b) => (b.bytes > a.bytes ? b : a))
      const entry = largest.entries.shift()!
      largest.bytes -= entry.result!.bytes
      bytes -= entry.result!.bytes
      this.#drop(entry)
    }
    return bytes === 0 ? null : SWEEP_MS
  }

  #statusOf({ result, run }: Entry): ScanStatus {
    return {
      ageMs: result && Math.round(this.#clock.monotonic() - result.startedMs),
      scanned: run?.scan.scanned ?? null,
      usage: result?.scan.usage ?? null,
    }
  }
}

function pageOf({ result }: Entry, { order, after, prefix, limit }: SortedQuery) {
  return result?.scan.windows.get(order)?.page(after, prefix, limit) ?? null
}
