/** The time range of a view of stored messages. It is part of the route. */
import type { VNode } from 'preact'
import { formatDateTime } from '../../format.ts'
import { setQuery, useRoute } from '../../router.ts'
import { Select, TextField } from '../../ui/index.ts'

const PRESETS = {
  '15m': ['Last 15 minutes', 900_000],
  '1h': ['Last hour', 3_600_000],
  '24h': ['Last 24 hours', 86_400_000],
  '7d': ['Last 7 days', 604_800_000],
} as const

type Preset = keyof typeof PRESETS

export interface TimeRange {
  choice: Preset | 'all' | 'custom'
  /** The bounds as the API takes them. A preset is sent as a duration, so the browser's clock does not matter. */
  bounds: { from: string | null; to: string | null }
  problem: string | null
}

export function useTimeRange(fallback: Preset | 'all'): TimeRange {
  const { range = fallback, from, to } = useRoute().query
  if (Object.hasOwn(PRESETS, range)) {
    return { choice: range as Preset, bounds: { from: `-${range}`, to: null }, problem: null }
  }
  if (range !== 'custom') return { choice: 'all', bounds: { from: null, to: null }, problem: null }
  const bounds = { from: isoOf(from), to: isoOf(to) }
  return { choice: 'custom', bounds, problem: problemOf(bounds) }
}

export function TimePicker({ range: { choice, bounds, problem } }: { range: TimeRange }): VNode {
  const choose = (range: string) => {
    // A custom range starts as the preset that was shown.
    const spanMs = range === 'custom' && choice in PRESETS ? PRESETS[choice as Preset][1] : null
    const from = spanMs === null ? null : new Date(Math.floor((Date.now() - spanMs) / 1000) * 1000).toISOString()
    setQuery({ range, from, to: null, after: null })
  }
  const presets = Object.entries(PRESETS).map(([value, [label]]) => [value, label] as const)
  return (
    <>
      <Select<string>
        label="Time range"
        hideLabel
        value={choice}
        onChange={choose}
        options={[...presets, ['all', 'All time'], ['custom', 'Custom range']]}
      />
      {choice === 'custom' && (
        <TimeFields bounds={bounds} problem={problem} onChange={(next) => setQuery({ ...next, after: null })} />
      )}
    </>
  )
}

interface TimeFieldsProps extends Pick<TimeRange, 'bounds' | 'problem'> {
  onChange(bounds: TimeRange['bounds']): void
}

/** The start and end of a range, in the browser's time zone. An empty field means no bound. */
export function TimeFields({ bounds, problem, onChange }: TimeFieldsProps): VNode {
  const field = (key: 'from' | 'to', label: string) => (
    <TextField
      label={label}
      type="datetime-local"
      hint={hintOf(bounds[key])}
      error={key === 'to' ? problem : null}
      value={localOf(bounds[key])}
      onChange={(text) => onChange({ ...bounds, [key]: isoOf(text) })}
    />
  )
  return (
    <div class="streams-times">
      {field('from', 'From')}
      {field('to', 'To')}
    </div>
  )
}

export function problemOf({ from, to }: TimeRange['bounds']): string | null {
  return from !== null && to !== null && Date.parse(to) <= Date.parse(from) ? 'The end must be after the start.' : null
}

function hintOf(iso: string | null): string {
  const zone = `Time zone: ${new Intl.DateTimeFormat().resolvedOptions().timeZone}.`
  return iso === null ? zone : `${zone} That is ${new Date(iso).toLocaleString('sv-SE', { timeZone: 'UTC' })} UTC.`
}

function isoOf(text: string | undefined): string | null {
  const ms = Date.parse(text ?? '')
  return Number.isNaN(ms) ? null : new Date(ms).toISOString()
}

/** A year is typed digit by digit, so it must be padded to remain a valid value of the input. */
function localOf(iso: string | null): string {
  if (iso === null) return ''
  const local = formatDateTime(iso).replace(' ', 'T').padStart(19, '0')
  return local.replace(/:00$/, '')
}
