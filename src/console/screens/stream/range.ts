/** The time range and time zone of a view of stored messages, as the route's query has them. */
import { BROWSER_ZONE, isZone, parseZoned } from '../../time-zone.ts'

export const PRESETS = {
  '5m': ['Last 5 minutes', 300_000],
  '15m': ['Last 15 minutes', 900_000],
  '1h': ['Last hour', 3_600_000],
  '6h': ['Last 6 hours', 21_600_000],
  '24h': ['Last 24 hours', 86_400_000],
  '7d': ['Last 7 days', 604_800_000],
  '30d': ['Last 30 days', 2_592_000_000],
} as const

export type Preset = keyof typeof PRESETS
export type LinkQuery = Readonly<Record<string, string | undefined>>

export interface TimeRange {
  choice: Preset | 'all' | 'custom'
  /** The bounds as the API takes them. A preset is sent as a duration, so the browser's clock does not matter. */
  bounds: { from: string | null; to: string | null }
  zone: string
  /** Set for a custom range that comes from zooming a chart. */
  isZoomed: boolean
  /** Set if the bounds select nothing, so that no request may be sent. */
  problem: string | null
  /** Describes each part of the link that was invalid and was replaced by its default. */
  ignored: string[]
}

export function parseRange(query: LinkQuery, fallback: Preset | 'all'): TimeRange {
  const ignored: string[] = []
  const ignore = <Value>(what: string, text: string, instead: Value): Value => {
    ignored.push(`“${text.slice(0, 64)}” is not ${what}.`)
    return instead
  }
  const { tz = BROWSER_ZONE, from, to, range = from || to ? 'custom' : fallback } = query
  const zone = isZone(tz) ? tz : ignore('a time zone', tz, BROWSER_ZONE)
  const isKnown = Object.hasOwn(PRESETS, range) || range === 'all' || range === 'custom'
  const choice = isKnown ? (range as TimeRange['choice']) : ignore('a time range', range, fallback)
  const boundOf = (text: string | undefined) => (text ? (isoOf(text, zone) ?? ignore('a time', text, null)) : null)
  const bounds =
    choice === 'custom'
      ? { from: boundOf(from), to: boundOf(to) }
      : { from: choice === 'all' ? null : `-${choice}`, to: null }
  const problem = problemOf(bounds)
  const isZoomed = query.unzoomed !== undefined && choice === 'custom' && problem === null
  return { choice, bounds, zone, isZoomed, problem, ignored }
}

/** Returns the length of a preset, and null for any other range. */
export function presetMs({ choice }: TimeRange): number | null {
  return choice === 'all' || choice === 'custom' ? null : PRESETS[choice][1]
}

export function problemOf({ from, to }: TimeRange['bounds']): string | null {
  return from !== null && to !== null && Date.parse(to) <= Date.parse(from) ? 'The end must be after the start.' : null
}

export function isoOf(text: string, zone: string): string | null {
  const ms = parseZoned(text, zone)
  return ms === null ? null : new Date(ms).toISOString()
}
