/** Gives each field a horizontal lane with its own value axis, so that fields of any magnitude stay readable. */
import type { Series } from './series.ts'
import type { Statistics } from './snapshot.ts'

export interface Lane {
  field: string
  /** The pixel row of the lane's title, from the top of the plot. */
  top: number
  ticks: { y: number; label: string }[]
  /** Returns the pixel row of a value. */
  yOf(value: number): number
}

export const TITLE_PIXELS = 34
const PIXELS_PER_TICK = 23
/** By the number of fields. */
const HEIGHTS = [280, 280, 312, 372, 448]

/** It writes the fewest digits that identify a double. */
const PRECISE = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 21 })

export function heightOf(fields: number): number {
  return HEIGHTS[fields]!
}

/** Formats a value with all its digits, so that different values never look the same. */
export function formatValue(value: number | null): string {
  if (value === null) return '–'
  const size = Math.abs(value)
  return size > Number.MAX_SAFE_INTEGER || (size > 0 && size < 1e-6) ? value.toExponential() : PRECISE.format(value)
}

/** Rounds a mean to four digits or two decimals, or as many more as it takes to show its distance from `min` and `max`. */
export function formatMean({ min, mean, max }: Pick<Statistics, 'min' | 'mean' | 'max'>): string {
  if (mean === null || min === max) return formatValue(min)
  const distance = Math.min(mean - min!, max! - mean)
  if (mean === 0 || distance <= 0) return formatValue(mean)
  const magnitudeOf = (value: number) => Math.floor(Math.log10(Math.abs(value)))
  const lastPlace = Math.min(-2, magnitudeOf(distance) - 1)
  return formatValue(Number(mean.toPrecision(Math.min(17, Math.max(4, magnitudeOf(mean) - lastPlace + 1)))))
}

export function lanesOf(fields: readonly string[], series: readonly Series[]): Lane[] {
  const laneHeight = heightOf(fields.length) / fields.length
  const pixels = laneHeight - TITLE_PIXELS
  return fields.map((field, at) => {
    const totals = series.filter(({ lane, total }) => lane === at && total.mean !== null).map(({ total }) => total)
    const top = at * laneHeight
    if (totals.length === 0) return { field, top, ticks: [], yOf: () => top }
    const values = valueTicks(
      Math.min(...totals.map(({ min }) => min!)),
      Math.max(...totals.map(({ max }) => max!)),
      Math.min(6, Math.floor(pixels / PIXELS_PER_TICK)),
    )
    // Halving keeps the difference of the largest numbers finite.
    const [low, high] = [values[0]! / 2, values.at(-1)! / 2]
    const yOf = (value: number) => top + laneHeight - ((value / 2 - low) / (high - low)) * pixels
    return { field, top, yOf, ticks: values.map((value) => ({ y: yOf(value), label: formatValue(value) })) }
  })
}

/** Returns round values that enclose `min` and `max`, about `steps` steps apart. */
export function valueTicks(min: number, max: number, steps: number): number[] {
  const isFlat = max - min <= Math.max(Math.abs(max) * 1e-12, 1e-300)
  const margin = isFlat ? (Math.abs(max) < 1e-290 ? 1 : Math.abs(max) / 100) : 0
  const [low, high] = [min - margin, max + margin]
  const rough = high / steps - low / steps
  const power = 10 ** Math.floor(Math.log10(rough))
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough * 0.95) ?? 10)
  const first = Math.floor(low / step)
  const ticks = Array.from({ length: Math.ceil(high / step) - first + 1 || 0 }, (_, i) =>
    Number(((first + i) * step).toPrecision(15)),
  )
  return ticks.length > 1 && ticks.every(Number.isFinite) ? ticks : [-Number.MAX_VALUE, 0, Number.MAX_VALUE]
}
