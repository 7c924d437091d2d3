/** How a background job rests after each step. The scheduler divides one turn, but a pace also applies on an idle node. */
export interface Pace {
  /** The fraction of the time for which the job works. */
  readonly share: number
  /** The shortest rest, which limits the rate of cheap steps. */
  readonly msMin: number
  /** The longest rest. A step may have been slow only because the process was paused or the disk stalled. */
  readonly msMax: number
}

/** For a job that must keep up with writes. Its rest hardly grows when load slows its steps. */
export const STEADY: Pace = { share: 0.1, msMin: 20, msMax: 25 }
/** For a job whose result a caller is waiting for. */
export const AWAITED: Pace = { share: 0.5, msMin: 0, msMax: 25 }
/** The duration of one step of a scan that blocks the event loop. */
export const SCAN_STEP_MS = 2

export function restMs(pace: Pace, stepMs: number, msMin = pace.msMin): number {
  return Math.min(Math.max(stepMs / pace.share - stepMs, msMin), pace.msMax)
}

/** Returns the new end of a rest that several jobs share, after a step that ended at `nowMs`. Overlapping steps add up. */
export function extendRest(untilMs: number, nowMs: number, pace: Pace, stepMs: number, msMin?: number): number {
  return Math.max(untilMs + Math.min(stepMs, pace.msMax), nowMs) + restMs(pace, stepMs, msMin)
}
