/** The controls for the time range and time zone of a view of stored messages. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { setQuery } from '../../router.ts'
import { BROWSER_ZONE, formatOffset, formatWall, formatZoned, isZone, listZones } from '../../time-zone.ts'
import { Button, Notice, Picker, Select, Text, TextField } from '../../ui/index.ts'
import { isoOf, PRESETS, presetMs, type TimeRange } from './range.ts'

const ZONES_SHOWN = 40

export function RangeSelect({ range }: { range: TimeRange }): VNode {
  const choose = (choice: string) => {
    if (choice === 'custom' && range.isZoomed) return setQuery({ unzoomed: null })
    // A custom range starts as the preset that was shown.
    const spanMs = choice === 'custom' ? presetMs(range) : null
    const from = spanMs === null ? null : new Date(Math.floor((Date.now() - spanMs) / 1000) * 1000).toISOString()
    setQuery({ range: choice, from, to: null, after: null, unzoomed: null })
  }
  const presets = Object.entries(PRESETS).map(([value, [label]]) => [value, label] as const)
  const zoomed = range.isZoomed ? [['zoomed', 'Zoomed'] as const] : []
  return (
    <Select<string>
      label="Time range"
      hideLabel
      value={range.isZoomed ? 'zoomed' : range.choice}
      onChange={choose}
      options={[...presets, ['all', 'All time'], ['custom', 'Custom range'], ...zoomed]}
    />
  )
}

export function CustomRange({ range }: { range: TimeRange }): VNode | null {
  if (range.choice !== 'custom' || range.isZoomed) return null
  return <TimeFields {...range} onChange={(next) => setQuery({ range: 'custom', ...next, after: null })} />
}

interface TimeFieldsProps extends Pick<TimeRange, 'bounds' | 'problem' | 'zone'> {
  onChange(bounds: TimeRange['bounds']): void
}

/** The start and end of a range. An empty date means no bound. */
export function TimeFields({ bounds, problem, zone, onChange }: TimeFieldsProps): VNode {
  return (
    <div class="streams-times">
      <BoundFields
        label="From"
        bound={bounds.from}
        problem={null}
        zone={zone}
        onChange={(from) => onChange({ ...bounds, from })}
      />
      <BoundFields
        label="To"
        bound={bounds.to}
        problem={problem}
        zone={zone}
        onChange={(to) => onChange({ ...bounds, to })}
      />
    </div>
  )
}

interface BoundProps extends Pick<TimeRange, 'problem' | 'zone'> {
  label: string
  bound: string | null
  onChange(bound: string | null): void
}

/** A date and a time. They are two inputs, because a combined one has no value until both are typed. */
function BoundFields({ label, bound, problem, zone, onChange }: BoundProps): VNode {
  const boundOf = ([date, time]: readonly string[]) => isoOf(`${date}T${time || '00:00'}`, zone)
  const [typed, setTyped] = useState(['', ''])
  const ms = bound === null ? null : Date.parse(bound)
  const shown = ms === null ? ['', ''] : formatWall(ms, zone).slice(0, 19).replace(/:00$/, '').split('T')
  const [date = '', time = ''] = boundOf(typed) === bound ? typed : shown
  const type = (...next: string[]) => {
    setTyped(next)
    onChange(boundOf(next))
  }
  return (
    <div class="streams-bound">
      <TextField
        label={label}
        type="date"
        required={time !== ''}
        error={date === '' && time !== '' ? 'Enter the date of this time.' : problem}
        value={date}
        onChange={(next) => type(next, time)}
      />
      <TextField label={`${label} time`} type="time" value={time} onChange={(next) => type(date, next)} />
      <small>
        Time zone: {zone}.{ms !== null && ` That is ${formatZoned(ms, 'UTC')} UTC.`}
      </small>
    </div>
  )
}

export function ZoneButton({ zone }: { zone: string }): VNode {
  const [isOpen, setOpen] = useState(false)
  return (
    <>
      <Button icon="globe" label={`Time zone: ${zone}`} onClick={() => setOpen(true)}>
        {zone}
      </Button>
      {isOpen && <ZonePicker zone={zone} onClose={() => setOpen(false)} />}
    </>
  )
}

function ZonePicker({ zone, onClose }: { zone: string; onClose(): void }): VNode {
  const [text, setText] = useState('')
  const typed = text.trim()
  const wanted = typed.toLowerCase().replaceAll(' ', '_')
  const found = [...new Set([zone, ...listZones()])].filter((each) => each.toLowerCase().includes(wanted))
  if (found.length === 0 && isZone(typed)) found.push(typed)
  const choose = (tz: string) => {
    setQuery({ tz })
    onClose()
  }
  const options = found.slice(0, ZONES_SHOWN).map((each) => ({
    value: each,
    label: each,
    note: `${each === BROWSER_ZONE ? 'This browser, ' : ''}UTC${formatOffset(Date.now(), each)}`,
    isChosen: each === zone,
  }))
  return (
    <Picker
      title="Time zone"
      search="Search by city"
      text={text}
      options={options}
      onClose={onClose}
      onSearch={setText}
      onPick={choose}
    >
      {found.length === 0 && 'No time zone has this name. Try a large city nearby.'}
      {found.length > ZONES_SHOWN && `Type to search all ${found.length} zones.`}
    </Picker>
  )
}

export function IgnoredParts({ ignored }: { ignored: readonly string[] }): VNode | null {
  if (ignored.length === 0) return null
  return (
    <Notice tone="warn" title="A part of this link was ignored.">
      <Text value={ignored.join(' ')} max={1000} />
    </Notice>
  )
}
