/** The lengths of the pauses between the dead letters of a group or a connector. Stored groups depend on them. */

const FIRST_PAUSE_MS = 60_000
const PAUSE_MS_MAX = 3_600_000

/** @param previousMs the length of the previous pause, or 0 if there has been a success since it began */
export function nextPauseMs(previousMs: number): number {
  return Math.min(2 * previousMs || FIRST_PAUSE_MS, PAUSE_MS_MAX)
}
