import { BrokerError } from '../../../base/errors.ts'
import { GROWTH_REFUSED } from '../../client/transport.ts'
import type { EngineStats } from '../../engine/engine.ts'

const GIB = 1024 ** 3

export interface PressureLimits {
  /**
   * Minimum free bytes for accepting commands that need space. On a small disk it is capped at a quarter of the disk.
   * If `freeShareMin` gives a larger value, that applies.
   */
  freeBytesMin: number
  /** Minimum free fraction of the disk, 0 to 1. */
  freeShareMin: number
  /** Number of level-0 files above which writes are rejected. RocksDB starts throttling at 20. */
  level0FilesMax: number
  /** New writes are rejected while a write has been in flight for longer than this. */
  writeMsMax: number
}

export const PRESSURE_LIMITS: PressureLimits = {
  freeBytesMin: GIB,
  freeShareMin: 0.05,
  level0FilesMax: 18,
  writeMsMax: 5_000,
}

/** Hysteresis: writes resume only when free space exceeds the limit by this fraction of it. */
const RELIEF_SHARE = 0.1
/** The fraction that must stay free on a disk smaller than 4 GiB. */
const SMALL_DISK_SHARE = 0.25

/**
 * Returns the error for commands that need disk space, or null if they are accepted. The store recovers without a
 * restart once space is freed or compaction catches up. A compaction backlog is usually brief, so its error makes
 * clients retry instead of fail.
 *
 * @param before the previous result, for hysteresis
 */
export function checkDiskPressure(
  stats: EngineStats,
  before: BrokerError | null,
  limits: PressureLimits,
): BrokerError | null {
  const { diskBytes = 0 } = stats
  const small = diskBytes === 0 ? limits.freeBytesMin : Math.min(limits.freeBytesMin, SMALL_DISK_SHARE * diskBytes)
  const freeMin = Math.max(small, limits.freeShareMin * diskBytes)
  const needed = before === null ? freeMin : freeMin * (1 + RELIEF_SHARE)
  if (stats.freeBytes < needed) {
    const free = `${Math.floor(stats.freeBytes / 1024 ** 2)} MiB are free`
    return overloaded(
      `the disk is nearly full (${free}, ${Math.ceil(needed / 1024 ** 2)} MiB are needed); free up disk space`,
    )
  }
  const { pressure } = stats
  if (pressure === undefined) return null
  if (pressure.oldestWriteMs > limits.writeMsMax) return overloaded('a disk write is stalled')
  const isBehind = pressure.stalled || pressure.level0Files > limits.level0FilesMax
  return isBehind ? new BrokerError('OVERLOADED', 'Writes are delayed: disk compaction is falling behind') : null
}

/**
 * Returns an error if the disk is under pressure and any command needs space. The client can resend the other commands
 * without it.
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
