import type { Random } from '../time/clock.ts'

/**
 * Returns the delay after `failures` consecutive failures: `msMin` after the first, doubling up to `msMax`. With
 * `random`, it is shortened by up to half ("equal jitter" in Brooker, "Exponential Backoff And Jitter", 2015).
 */
export function backoffMs(failures: number, msMin: number, msMax: number, random?: Pick<Random, 'float'>): number {
  const ceilingMs = Math.min(msMax, msMin * 2 ** (failures - 1))
  return random === undefined ? ceilingMs : (ceilingMs * (1 + random.float())) / 2
}
