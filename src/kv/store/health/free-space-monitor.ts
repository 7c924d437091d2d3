import type { BrokerError } from '../../../base/errors.ts'
import { refusesGrowth } from '../../client/transport.ts'
import type { StoreOptions } from '../options.ts'
import { checkDiskPressure, PRESSURE_LIMITS } from './admission.ts'

const WATCH_MS = 1_000
/** Poll interval during a compaction backlog, which is usually brief. */
const BEHIND_MS = 100
/** A write slower than this is logged, because clients are waiting for it. */
const SLOW_MS = 1_000
/** Minimum interval between slow-disk warnings. */
const WARN_INTERVAL_MS = 60_000

/** Polls the engine for free space and write latency. */
export class FreeSpaceMonitor {
  /** The error for commands that need space, while the disk is almost full or overloaded. Otherwise null. */
  refusal: BrokerError | null = null
  /** Equal to `refusal` if the condition is likely to last, so that retrying is pointless. Otherwise null. */
  lack: BrokerError | null = null
  readonly #options: StoreOptions
  #stopTimer: (() => void) | null = null
  #warnedSlowMs = Number.NEGATIVE_INFINITY

  constructor(options: StoreOptions) {
    this.#options = options
    if (options.engine.stats().pressure !== undefined) this.#poll()
  }

  stop(): void {
    this.#stopTimer?.()
  }

  #poll(): void {
    const { engine, pressureLimits, log, clock } = this.#options
    const before = this.lack
    const stats = engine.stats()
    this.#warnIfSlow(stats.pressure?.oldestWriteMs ?? 0)
    this.refusal = checkDiskPressure(stats, before, { ...PRESSURE_LIMITS, ...pressureLimits })
    this.lack = this.refusal !== null && refusesGrowth(this.refusal) ? this.refusal : null
    if (this.lack !== null && before === null)
      log.warn({ err: this.lack }, 'Disk almost full or stalled: rejecting writes')
    if (this.lack === null && before !== null) log.info({}, 'Disk recovered: accepting writes again')
    this.#stopTimer = clock.after(this.refusal === this.lack ? WATCH_MS : BEHIND_MS, () => this.#poll())
  }

  #warnIfSlow(waitMs: number): void {
    const { log, clock } = this.#options
    const nowMs = clock.monotonic()
    if (waitMs < SLOW_MS || nowMs - this.#warnedSlowMs < WARN_INTERVAL_MS) return
    this.#warnedSlowMs = nowMs
    log.warn({ waitMs: Math.round(waitMs) }, 'Slow disk: a write is delaying clients; see flockmq_store_sync_seconds')
  }
}
