/**
 * Converts between instants and the wall clock of a named time zone. A wall time is a number of milliseconds whose UTC
 * reading is what the zone's clock shows. The node's base/time/time-zone.ts needs Node.js modules, so a test keeps the two equal.
 */
const DAY_MS = 86_400_000
const ISO_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?)?$/
/** Chromium still reports these zones by their former names, which users do not search for. */
const RENAMED = new Map([
  ['America/Godthab', 'America/Nuuk'],
  ['Asia/Calcutta', 'Asia/Kolkata'],
  ['Asia/Katmandu', 'Asia/Kathmandu'],
  ['Asia/Rangoon', 'Asia/Yangon'],
  ['Asia/Saigon', 'Asia/Ho_Chi_Minh'],
  ['Europe/Kiev', 'Europe/Kyiv'],
])

const formats = new Map<string, Intl.DateTimeFormat>()
const currentName = (zone: string) => RENAMED.get(zone) ?? zone

export const BROWSER_ZONE: string = currentName(new Intl.DateTimeFormat().resolvedOptions().timeZone ?? 'UTC')

export function listZones(): string[] {
  return [...new Set([BROWSER_ZONE, 'UTC', ...Intl.supportedValuesOf('timeZone').map(currentName).sort()])]
}

export function isZone(zone: string): boolean {
  try {
    formatOffset(0, zone)
    return true
  } catch {
    // Intl throws a RangeError for an unknown zone, and has no other test.
    return false
  }
}

/** Formats the zone's offset from UTC at an instant, such as `+05:30`. */
export function formatOffset(ms: number, zone: string): string {
  if (!formats.has(zone)) {
    formats.set(zone, new Intl.DateTimeFormat('en-US', { timeZone: zone, timeZoneName: 'longOffset' }))
  }
  return formats.get(zone)!.format(ms).split('GMT')[1] || '+00:00'
}

function offsetAt(ms: number, zone: string): number {
  const text = formatOffset(ms, zone)
  const [hours = 0, minutes = 0, seconds = 0] = text.slice(1).split(':').map(Number)
  return (text[0] === '+' ? 1000 : -1000) * (hours * 3600 + minutes * 60 + seconds)
}

export function toWall(ms: number, zone: string): number {
  return ms + offsetAt(ms, zone)
}

/** Returns the instants at which the zone's clock shows a wall time: none if it was skipped, two if it was repeated. */
function instantsOf(wall: number, zone: string): number[] {
  const candidates = new Set([wall - offsetAt(wall - DAY_MS, zone), wall - offsetAt(wall + DAY_MS, zone)])
  return [...candidates].filter((ms) => toWall(ms, zone) === wall)
}

/** As on the node, a repeated wall time means its first occurrence, and a skipped one means the end of the gap. */
export function fromWall(wall: number, zone: string): number {
  const [first] = instantsOf(wall, zone)
  if (first !== undefined) return first
  let [low, high] = [wall - DAY_MS, wall + DAY_MS]
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2)
    if (toWall(middle, zone) < wall) low = middle
    else high = middle
  }
  return high
}

/** Formats an instant as the zone's clock shows it, such as `2026-03-01T14:05:09.250`. */
export function formatWall(ms: number, zone: string): string {
  return new Date(toWall(ms, zone)).toISOString().slice(0, -1)
}

/** Formats an instant such as `2026-03-01 14:05:09`. A time that the zone's clock shows twice also has its offset. */
export function formatZoned(ms: number, zone: string, unit: 'minute' | 'second' | 'ms' = 'second'): string {
  const text = formatWall(ms, zone).slice(0, { minute: 16, second: 19, ms: 23 }[unit]).replace('T', ' ')
  return instantsOf(toWall(ms, zone), zone).length > 1 ? `${text} ${formatOffset(ms, zone)}` : text
}

/** Parses an ISO date or time, which is in `zone` unless it has an offset. Returns null for other text. */
export function parseZoned(text: string, zone: string): number | null {
  const [, date, time = '00:00', offset] = ISO_TIME.exec(text) ?? []
  const ms = Date.parse(`${date}T${time}${offset ?? 'Z'}`)
  // Date.parse moves a day that does not exist, such as 30 February, into the next month.
  if (date === undefined || Number.isNaN(ms) || !new Date(date).toISOString().startsWith(date)) return null
  return offset === undefined ? fromWall(ms, zone) : ms
}
