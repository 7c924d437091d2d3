/** Gives each field a horizontal lane with its own value axis, so that fields of any magnitude stay readable. */
import type { Series } from './series.ts'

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

const PRECISE = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 15 })
const SHORT = new Intl.NumberFormat('en-US', {
  maximumSignificantDigits: 4,
  maximumFractionDigits: 2,
  roundingPriority: 'morePrecision',
} as Intl.NumberFormatOptions)

export function heightOf(fields: number): number {
  return HEIGHTS[fields]!
}

/** Formats a value as the device sent it. A computed value, such as a mean, is rounded. */
export function formatValue(value: number | null, isComputed = false): string {
  if (value === null) return '–'
  const size = Math.abs(value)
  if (size >= 1e15 || (size > 0 && size < 1e-6)) return value.toExponential(3).replace(/\.?0+e/, 'e')
  const text = PRECISE.format(value)
  return isComputed || /\.\d{7}/.test(text) ? SHORT.format(value) : text
}

export function lanesOf(fields: readonly string[], series: readonly Series[]): Lane[] {
  const laneHeight = heightOf(fields.length) / fields.length
  const pixels = laneHeight - TITLE_PIXELS
  return fields.map((field, at) => {
    const totals = series.filter(({ lane, total }) => lane === at && total.count > 0).map(({ total }) => total)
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
    const labelOf = (value: number) => (PRECISE.format(value).length > 17 ? formatValue(value) : PRECISE.format(value))
    return { field, top, yOf, ticks: values.map((value) => ({ y: yOf(value), label: labelOf(value) })) }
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
