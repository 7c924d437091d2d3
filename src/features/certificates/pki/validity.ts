/** The default validity of each kind of certificate, and the longest. */
export const VALID_DAYS = {
  /** 30 years, so that devices which are built in 15 years can still run for as long. */
  authority: 10_958,
  /** Apple's systems accept at most 825 days. That includes the last second, and the day before the issue. */
  server: 823,
  /** 15 years. */
  device: 5_479,
  max: 36_525,
} as const
