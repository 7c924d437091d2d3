/** Returns the smallest multiple of `step` that is greater than `value`. */
export function nextMultiple(value: number, step: number): number {
  return (Math.floor(value / step) + 1) * step
}
