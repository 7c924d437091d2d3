/** A closed interval of integers. */
export type Interval = readonly [from: number, to: number]

/** A set of integers, as sorted, non-overlapping intervals. */
export type Intervals = readonly Interval[]

export const NO_INTERVALS: Intervals = []

export function holds(intervals: Intervals, number: number): boolean {
  for (const [from, to] of intervals) if (from <= number && number <= to) return true
  return false
}

/** Returns the intersection of two sets of intervals. */
export function intersect(a: Intervals, b: Intervals): Intervals {
  const both: Interval[] = []
  let i = 0
  let j = 0
  while (i < a.length && j < b.length) {
    const from = Math.max(a[i]![0], b[j]![0])
    const to = Math.min(a[i]![1], b[j]![1])
    if (from <= to) both.push([from, to])
    if (a[i]![1] < b[j]![1]) i++
    else j++
  }
  return both
}

/** Returns `intervals` minus the closed interval [`from`, `to`]. */
export function without(intervals: Intervals, from: number, to: number): Intervals {
  if (from > to || intervals.length === 0) return intervals
  const left: Interval[] = []
  for (const [first, last] of intervals) {
    if (first < from) left.push([first, Math.min(last, from - 1)])
    if (last > to) left.push([Math.max(first, to + 1), last])
  }
  return left
}

/** Returns the union of two disjoint sets of intervals. */
export function join(a: Intervals, b: Intervals): Intervals {
  if (a.length === 0) return b
  return b.length === 0 ? a : [...a, ...b].sort((x, y) => x[0] - y[0])
}
