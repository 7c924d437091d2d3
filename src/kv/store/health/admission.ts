import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { GROWTH_REFUSED, refusesGrowth } from '../../client/transport.ts'
import type { Engine, EngineStats } from '../../engine/engine.ts'

const GIB = 1024 ** 3

export interface PressureLimits {
  /**
   * Commands that need disk space are rejected when fewer bytes than this are free. On a small disk, this limit is
   * lowered to a quarter of the disk. If `freeShareMin` requires more free space, the larger value applies.
   */
  freeBytesMin: number
  /** The fraction of the disk, from 0 to 1, that must be free for writes that need space to be accepted. */
  freeShareMin: number
  /**
   * Writes are rejected while RocksDB has more than this many level-0 files, which are files that await compaction.
   * RocksDB itself starts to slow writes at 20.
   */
  level0FilesMax: number
  /** Returns the most files that the engine may keep open. Above it, writes that need space are rejected. */
  filesMax(): number
  /** The disk counts as stalled while a write has been in flight for longer than this many ms. */
  writeMsMax: number
}

export const PRESSURE_LIMITS: PressureLimits = {
  freeBytesMin: GIB,
  freeShareMin: 0.05,
  level0FilesMax: 18,
  filesMax: () => Number.POSITIVE_INFINITY,
  writeMsMax: 5_000,
}

/** Hysteresis for a full disk: writes resume only when the free space exceeds the minimum by this part of the reserve. */
const RELIEF_SHARE = 0.1
/** Space is short from this many reserves above the minimum. The largest queues and streams then stop: see `features/space`. */
export const SHORT_RESERVES = 1
/** The engine reclaims space urgently from this many reserves above the minimum, so that deleted data stops no queue. */
const RECLAIM_RESERVES = SHORT_RESERVES + 0.5
/** The part of the reserve that stays free during the largest compaction, for the writes that are still accepted. */
const BESIDE_COMPACTION_SHARE = 0.5
/** The fraction of a small disk (under 4 GiB) that must stay free for writes to be accepted. */
const SMALL_DISK_SHARE = 0.25
const POLL_MS = 1_000
/** Interval for polling during a compaction backlog, which is usually brief, and while the disk is close to its limit. */
const FAST_POLL_MS = 100
/** The disk is close to its limit when it has fewer than this many reserves to spare. */
const CLOSE_RESERVES = 2
/** The same for the open file limit, in files. */
const CLOSE_FILES = 1_000
/** A disk write that takes longer than this is logged, because clients are waiting for it. */
const SLOW_MS = 1_000
/** Minimum interval between slow-disk warnings. */
const WARN_INTERVAL_MS = 60_000

export interface FreeSpaceMonitorOptions {
  engine: Engine
  clock: Clock
  log: Logger
  pressureLimits?: Partial<PressureLimits>
}

/** Polls the storage engine for free disk space and write latency, and decides whether writes must be rejected. */
export class FreeSpaceMonitor {
  /**
   * The error returned for write commands that need disk space, while the disk is almost full or overloaded. Otherwise
   * null.
   */
  refusal: BrokerError | null = null
  /**
   * The error for rejecting writes during a lasting disk problem, when retrying would not help. Null if the disk is
   * healthy or the problem is likely to be brief.
   */
  lastingRefusal: BrokerError | null = null
  /** Set while a write is stalled. Nothing is rejected for that: other replicas may commit, or else clients wait. */
  stall: Error | null = null
  readonly #options: FreeSpaceMonitorOptions
  readonly #polls: BackgroundTask
  #stalledUntilMs = Number.NEGATIVE_INFINITY
  #warnedSlowMs = Number.NEGATIVE_INFINITY

  constructor(options: FreeSpaceMonitorOptions) {
    this.#options = options
    this.#polls = new BackgroundTask(options.clock, () => this.#poll())
    if (options.engine.stats().pressure !== undefined) this.#polls.run()
  }

  stop(): void {
    this.#polls.stop()
  }

  #poll(): number {
    const { engine, pressureLimits, log } = this.#options
    const before = this.lastingRefusal
    const stats = engine.stats()
    this.#checkLatency(stats.pressure?.oldestWriteMs ?? 0)
    const limits = { ...PRESSURE_LIMITS, ...pressureLimits }
    this.refusal = checkDiskPressure(stats, before, limits)
    const spareFiles = limits.filesMax() - (stats.pressure?.files ?? 0)
    if (spareFiles < 0 || dependableBytes(stats) < requiredBytes(stats, limits, RECLAIM_RESERVES)) engine.reclaim?.()
    this.lastingRefusal = this.refusal !== null && refusesGrowth(this.refusal) ? this.refusal : null
    if (this.lastingRefusal !== null && before === null)
      log.warn({ err: this.lastingRefusal }, 'Disk almost full: rejecting writes')
    if (this.lastingRefusal === null && before !== null) log.info({}, 'Disk recovered: accepting writes again')
    const isClose =
      stats.freeBytes < requiredBytes(stats, limits, CLOSE_RESERVES) ||
      spareFiles < Math.min(limits.filesMax() / 2, CLOSE_FILES)
    return isClose || this.refusal !== this.lastingRefusal ? FAST_POLL_MS : POLL_MS
  }

  #checkLatency(waitMs: number): void {
    const { log, clock, pressureLimits } = this.#options
    const nowMs = clock.monotonic()
    const { writeMsMax = PRESSURE_LIMITS.writeMsMax } = pressureLimits ?? {}
    // The report outlasts the stall until the next write could be stalled too, so that it is steady on a slow disk.
    if (waitMs > writeMsMax) this.#stalledUntilMs = nowMs + writeMsMax + 2 * POLL_MS
    this.stall = nowMs < this.#stalledUntilMs ? new Error('Writes are delayed: a disk write is stalled') : null
    if (waitMs < SLOW_MS || nowMs - this.#warnedSlowMs < WARN_INTERVAL_MS) return
    this.#warnedSlowMs = nowMs
    log.warn({ waitMs: Math.round(waitMs) }, 'Slow disk: a write is delaying clients; see flockmq_store_sync_seconds')
  }
}

/**
 * Checks for a full disk, a lack of file descriptors or a compaction backlog. Returns the error with which to reject commands that need disk space,
 * or null to accept them. No restart is needed once space is freed or compaction catches up. A backlog is usually
 * brief, so its error tells clients to retry.
 *
 * @param before the previous result, for hysteresis
 */
export function checkDiskPressure(
  stats: EngineStats,
  before: BrokerError | null,
  limits: PressureLimits,
): BrokerError | null {
  const needed = requiredBytes(stats, limits, before === null ? 0 : RELIEF_SHARE)
  if (stats.freeBytes < needed) {
    const free = `${Math.floor(stats.freeBytes / 1024 ** 2)} MiB are free`
    return overloaded(
      `the disk is nearly full (${free}, ${Math.ceil(needed / 1024 ** 2)} MiB are needed); free up disk space`,
    )
  }
  const { pressure } = stats
  if (pressure === undefined) return null
  const { files = 0 } = pressure
  if (files > limits.filesMax())
    return overloaded(
      `the store's ${files} files and the connections nearly reach the open file limit; raise ulimit -n`,
    )
  const isBehind = pressure.stalled || pressure.level0Files > limits.level0FilesMax
  return isBehind ? new BrokerError('OVERLOADED', 'Writes are delayed: disk compaction is falling behind') : null
}

/**
 * Returns the free space that is left while the engine flushes its write-ahead log. The new files are written before the
 * log is deleted, and need headroom for their compaction. On a small disk, one flush can thus take more than a reserve.
 */
export function dependableBytes({ freeBytes, logBytes = 0 }: Pick<EngineStats, 'freeBytes' | 'logBytes'>): number {
  return freeBytes - 2 * logBytes
}

/**
 * Returns the free space below which writes are rejected, plus `margin` times the reserve. A compaction must
 * always fit: without it, deleting data frees nothing, and one that runs out of space can fail a write.
 */
export function requiredBytes(
  { diskBytes = 0, compactionBytes = 0 }: Pick<EngineStats, 'diskBytes' | 'compactionBytes'>,
  limits: PressureLimits,
  margin: number,
): number {
  const small = diskBytes === 0 ? limits.freeBytesMin : Math.min(limits.freeBytesMin, SMALL_DISK_SHARE * diskBytes)
  const reserve = Math.max(small, limits.freeShareMin * diskBytes)
  return Math.max(reserve, compactionBytes + reserve * BESIDE_COMPACTION_SHARE) + reserve * margin
}

/**
 * Rejects a whole batch of commands if the disk is almost full or overloaded and any of them needs disk space. Returns
 * the error, or null to accept the batch. The client can resend the commands that need no space in a separate batch.
 */
export function rejectIfNeedsSpace<Command>(
  pressure: BrokerError | null,
  { grows }: { grows?(command: Command): boolean },
  commands: readonly Command[],
): BrokerError | null {
  if (pressure === null || !commands.some((command) => grows?.(command) ?? true)) return null
  return new BrokerError('OVERLOADED', pressure.message, { hint: pressure.hint })
}

function overloaded(reason: string): BrokerError {
  return new BrokerError('OVERLOADED', `Rejecting writes that need disk space: ${reason}`, { hint: GROWTH_REFUSED })
}
