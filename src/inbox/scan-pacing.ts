import type { Clock } from '../base/clock.ts'

/** The number of sessions that the scan of an opened replica reads in about 1 ms. */
export const SCAN_SLICE = 64
const SLICES_MAX = 10
/** The scan reads one slice for each such span that the event loop spent on other work, which is a fifth of the time. */
const OTHER_WORK_MS = 4
export const PAUSED_MS = 100

/** Schedules the next step of a scan, and passes it the number of sessions to read. The default is one slice. */
export type ScheduleScan = (step: (sessions?: number) => void) => void

/**
 * Paces the scans of opened replicas. The end of a sweep waits for them, so their steps grow when the event loop is
 * busy. They almost pause while routes are loading, because readiness and every will wait for those.
 */
export function pacedScans(
  clock: Pick<Clock, 'after' | 'monotonic'>,
  defer: (callback: () => void) => void,
  isLoadingRoutes: () => boolean,
): ScheduleScan {
  return (step) => {
    if (isLoadingRoutes()) return void clock.after(PAUSED_MS, () => step())
    const scheduledMs = clock.monotonic()
    defer(() => {
      const slices = Math.floor((clock.monotonic() - scheduledMs) / OTHER_WORK_MS)
      step(SCAN_SLICE * Math.min(Math.max(slices, 1), SLICES_MAX))
    })
  }
}
