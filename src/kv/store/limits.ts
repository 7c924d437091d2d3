/** What a store takes at once. */
export interface StoreLimits {
  /** Most commands and bytes under way for each range: beyond, OVERLOADED. Default 131,072 and 128 MiB. */
  commandsMax: number
  bytesMax: number
  /**
   * Most commands and bytes of one entry: bounds a turn, and what a heartbeat waits behind. Default 4,096 and 1 MiB; one batch
   * always fits.
   */
  entryCommandsMax: number
  entryBytesMax: number
  /** Most commands of timed work in one entry. Default 256. */
  dueMax: number
  /**
   * Log entries kept that are applied here, unless every replica is known to have them: what one lacks that was away for a moment.
   * Who is alone keeps none. Default 16 MiB.
   */
  logBytesGroup: number
  /**
   * The same and what a follower has not answered; while one is sent a state, and what comes meanwhile, four times as
   * much. Default 64 MiB.
   */
  logBytesMax: number
}

export const STORE_LIMITS: StoreLimits = {
  commandsMax: 131_072,
  bytesMax: 128 * 1024 * 1024,
  entryCommandsMax: 4_096,
  entryBytesMax: 1024 * 1024,
  dueMax: 256,
  logBytesGroup: 16 << 20,
  logBytesMax: 64 << 20,
}
