/** Returns what `a + b` loses to rounding. Summing these is Neumaier's compensation. */
export function roundingError(a: number, b: number): number {
  const sum = a + b
  return Math.abs(a) >= Math.abs(b) ? a - sum + b : b - sum + a
}

/**
 * Rounds a mean at the 15th digit of the largest value. Later digits come from the binary form of decimal values, as in
 * 52.199999999999996. The digits before the decimal point are always kept.
 */
export function roundMean(mean: number, min: number, max: number): number {
  const decimals = 14 - Math.floor(Math.log10(Math.max(-min, max)))
  const rounded = decimals >= 1 && decimals <= 100 ? Number(mean.toFixed(decimals)) : mean
  // Rounding can put the mean just outside the values.
  return Math.min(max, Math.max(min, rounded)) + 0
}
