/** Formats numbers and times. A value that is null or undefined is unknown, and is shown as a dash. */
type Maybe = number | null | undefined

export const UNKNOWN = '–'

const WHOLE = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })
const SHORT = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 })
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']

const isUnknown = (value: Maybe): value is null | undefined => !Number.isFinite(value)

/** Formats a whole number with thousands separators, such as `12,345`. */
export function formatCount(value: Maybe): string {
  return isUnknown(value) ? UNKNOWN : WHOLE.format(value)
}

/** Formats a number in short form, such as `12.3K` or `0.25`. */
export function formatCompact(value: Maybe): string {
  return isUnknown(value) ? UNKNOWN : SHORT.format(Math.round(value * 100) / 100)
}

/** Formats a rate per second, such as `12.3K/s`. */
export function formatRate(perSecond: Maybe): string {
  return isUnknown(perSecond) ? UNKNOWN : `${formatCompact(perSecond)}/s`
}

/** Formats a size in binary units, such as `1.5 MiB`. */
export function formatBytes(bytes: Maybe): string {
  if (isUnknown(bytes)) return UNKNOWN
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), BYTE_UNITS.length - 1)
  const value = bytes / 1024 ** power
  return `${power === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${BYTE_UNITS[power]}`
}

/** Formats a duration, such as `2.5 ms`, `45 s`, `12 min`, `3 h 5 min` or `2 d 4 h`. */
export function formatDuration(ms: Maybe): string {
  if (isUnknown(ms)) return UNKNOWN
  if (ms < 1000) return `${Number(ms.toPrecision(ms < 100 ? 2 : 3))} ms`
  if (ms < 60_000) return `${Number((ms / 1000).toPrecision(2))} s`
  const minutes = Math.floor(ms / 60_000)
  const hours = Math.floor(minutes / 60)
  if (hours === 0) return `${minutes} min`
  if (hours < 24) return minutes % 60 === 0 ? `${hours} h` : `${hours} h ${minutes % 60} min`
  const days = `${formatCount(Math.floor(hours / 24))} d`
  return hours % 24 === 0 ? days : `${days} ${hours % 24} h`
}

/** Formats a count with its noun in the singular or plural, such as `1 node` or `3 nodes`. */
export function plural(count: number, noun: string, nouns = `${noun}s`): string {
  return `${formatCount(count)} ${count === 1 ? noun : nouns}`
}

/** Formats a time of day in the browser's time zone, such as `14:05:09`. */
export function formatClock(at: number | string): string {
  return new Date(at).toLocaleTimeString('en-GB')
}

/** Formats a date and time in the browser's time zone, such as `2026-03-01 14:05:09`. */
export function formatDateTime(at: number | string): string {
  return new Date(at).toLocaleString('sv-SE')
}
