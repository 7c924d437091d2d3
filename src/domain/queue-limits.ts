/** How the limits and the policy of a queue are written in settings, in storage and in responses. */

/**
 * The message or byte limit of a stored queue that has none. It is an ordinary number that no disk reaches, so every
 * comparison and every stored format takes it as it is. Sums with it are still safe integers.
 */
export const NO_LIMIT: number = 2 ** 50

/** Converts a setting, in which 0 is no limit, to the limit of a stored queue. */
export function toQueueLimit(setting: number): number {
  return setting === 0 ? NO_LIMIT : setting
}

/** Returns the limit of a whole stored queue, or null if it has none. */
export function limitOrNull(limit: number): number | null {
  return limit >= NO_LIMIT ? null : limit
}

export function hasLimit({ messagesMax, bytesMax }: { messagesMax: number; bytesMax: number }): boolean {
  return messagesMax < NO_LIMIT || bytesMax < NO_LIMIT
}

export type DropPolicy = 'oldest' | 'newest' | 'refuse'

/** Converts a setting to the policy of a stored queue. `auto` means that no policy was chosen. */
export function toDropPolicy(setting: DropPolicy | 'auto'): DropPolicy {
  return setting === 'auto' ? 'oldest' : setting
}
