import type { Random } from '../../base/clock.ts'
import type { CommonOptions } from '../options.ts'

/** Returns the delay after `failures` consecutive failures: exponential, capped, and shortened at random by up to half. */
export function retryDelayMs(
  { delayMsMin, delayMsMax }: CommonOptions['retry'],
  failures: number,
  random: Random,
): number {
  const ceilingMs = Math.min(delayMsMax, delayMsMin * 2 ** Math.min(failures - 1, 30))
  return Math.ceil((ceilingMs * (1 + random.float())) / 2)
}
