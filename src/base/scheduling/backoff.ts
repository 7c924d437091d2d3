import { type Clock, type Random, sleep } from '../time/clock.ts'

/**
 * Returns the delay after `failures` consecutive failures: `msMin` after the first, doubling up to `msMax`. With
 * `random`, it is shortened by up to half ("equal jitter" in Brooker, "Exponential Backoff And Jitter", 2015).
 */
export function backoffMs(failures: number, msMin: number, msMax: number, random?: Pick<Random, 'float'>): number {
  const ceilingMs = Math.min(msMax, msMin * 2 ** (failures - 1))
  return random === undefined ? ceilingMs : (ceilingMs * (1 + random.float())) / 2
}

/**
 * Repeats `attempt` for a caller that waits for its result. `failed` works as in a `BackgroundTask`: it returns the delay
 * before the next attempt, or null to reject with that error.
 */
export async function retry<Result>(
  clock: Pick<Clock, 'after'>,
  attempt: () => Promise<Result>,
  failed: (error: unknown, failures: number) => number | null,
): Promise<Result> {
  for (let failures = 1; ; failures++) {
    try {
      return await attempt()
    } catch (error) {
      const delayMs = failed(error, failures)
      if (delayMs === null) throw error
      await sleep(clock, delayMs)
    }
  }
}
