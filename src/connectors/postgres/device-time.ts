/**
 * Reads the times that devices send, and writes them in ISO 8601. PostgreSQL would guess: its reading depends on
 * `DateStyle`, `TimeZone` and the time of the INSERT. Errors continue a sentence about the value, and never quote it.
 */

import { readZone, type Zone } from './time-zones.ts'
import { AMBIGUOUS_ABBREVIATIONS } from './zone-abbreviations.ts'

export type TimeType = 'date' | 'time' | 'timetz' | 'timestamp' | 'timestamptz'

/** A time as it was written. */
interface Reading {
  date: Temporal.PlainDate | null
  clock: Temporal.PlainTime | null
  /** Empty if there is none. */
  zone: string
}

/** As seconds, this is in the year 5138, and as milliseconds in 1973. So the size of a Unix time shows its unit. */
const UNIX_SECONDS_MAX = 1e11
/** The lengths of a Unix time of our era in seconds, milliseconds, microseconds and nanoseconds. */
const UNIX_TEXT = /^(\d{9,10}|\d{13}|\d{16}|\d{19})(\.\d+)?$/
const LENGTH_MAX = 128
const ADVICE = 'send ISO 8601 with a UTC offset, or a Unix time'
const ISO_UTC = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$/
const COMPACT_DATE = /^(19|20)\d\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])(\d{4}|\d{6}(\.\d+)?)?$/
const WEEKDAY = '(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? )?'
const CLOCK = String.raw`(?:(?<hour>\d\d?):(?<minute>\d\d)(?::(?<second>[0-5]\d))?|(?<hour>\d\d)(?<minute>\d\d)(?<second>[0-5]\d)?)(?:[.,](?<fraction>\d+))?`
const DATES = [
  // 2025-12-01, 2025/12/01
  String.raw`(?<year>\d{4})[-/.](?<month>\d\d?)[-/.](?<day>\d\d?)`,
  // 20251201
  String.raw`(?<year>\d{4})(?<month>\d\d)(?<day>\d\d)`,
  // 25.12.2025, 12/25/2025
  String.raw`(?<either>\d\d?)[-/.](?<other>\d\d?)[-/.](?<year>\d{4}|\d\d)`,
  // Mon, 01 Dec 2025; 01/Dec/2025
  String.raw`${WEEKDAY}(?<day>\d\d?)[-/ ](?<month>[a-z]{3,9})[-/ ](?<year>\d{4}|\d\d)`,
]
/** The forms of a time, each with an optional zone at its end. */
const FORMS = [
  ...DATES.map((date) => String.raw`${date}(?:(?:[T_: ]|, ?|(?<=^\d{8}))${CLOCK})?`),
  // Mon Dec 1 09:20:00 2025
  String.raw`${WEEKDAY}(?<month>[a-z]{3,9}) +(?<day>\d\d?) (?=\d+:)${CLOCK} (?<year>\d{4})`,
  `T?${CLOCK}`,
].map((form) => new RegExp(String.raw`^${form} ?(?<zone>[-+]\d[\d:]*(?:\[.*\])?|[a-z]\S*)?$`, 'i'))
const MONTHS = 'january february march april may june july august september october november december'.split(' ')

/**
 * Returns the input text for a date or time column.
 * @param zone the session's time zone, or null if only PostgreSQL knows its rules
 */
export function timeOfText(input: string, type: TimeType, zone: Zone | null): string {
  if (type === 'timestamptz' && ISO_UTC.test(input)) return input
  const text = input.trim()
  if (text.length > LENGTH_MAX) throw unknownForm()
  if (/^[-+]?infinity$/i.test(text)) return text
  if (UNIX_TEXT.test(text)) return timeOfUnix(Number(text), type)
  if (/^(now|today|tomorrow|yesterday|epoch|allballs)\b/i.test(text))
    throw ambiguous('it is a word that stands for a time')
  const isClock = (type === 'time' || type === 'timetz') && /^\d{4}(\d\d(\.\d+)?)?$/.test(text)
  const isDate = text.length !== 12 && COMPACT_DATE.test(text)
  if (/^-?\d+(\.\d+)?$/.test(text) && !isClock && !isDate) throw ambiguous('its digits can be a date or a Unix time')
  return format(read(text), type, zone)
}

/** Reads a JSON number as a Unix time. */
export function timeOfNumber(text: string, type: TimeType): string {
  const isClock = (type === 'time' || type === 'timetz') && Math.abs(Number(text)) < 1e8
  if (isClock || COMPACT_DATE.test(text)) throw ambiguous('its digits can be a date, a time of day or a Unix time')
  return timeOfUnix(Number(text), type)
}

/** Reduces a time in the form of `toISOString` to what the column's type accepts. */
export function timeOfIso(text: string, type: TimeType | null): string {
  return type === 'time' || type === 'timetz' ? text.slice(text.indexOf('T') + 1) : text
}

/** Reads a Unix time in seconds, milliseconds, microseconds or nanoseconds, and keeps its microseconds. */
function timeOfUnix(time: number, type: TimeType): string {
  const microsPerUnit = [1e6, 1e3, 1, 1e-3].find((_, index) => Math.abs(time) < UNIX_SECONDS_MAX * 1_000 ** index)
  if (microsPerUnit === undefined) throw new Error('is too large for a Unix time')
  const micros = Math.round(time * microsPerUnit)
  const rest = ((micros % 1_000) + 1_000) % 1_000
  const text = new Date((micros - rest) / 1_000).toISOString()
  return timeOfIso(text.replace('Z', `${String(rest).padStart(3, '0')}Z`), type)
}

function read(text: string): Reading {
  const parts = FORMS.values()
    .map((form) => form.exec(text)?.groups)
    .find(Boolean)
  // AM or PM would otherwise be reported as an unknown zone.
  if (parts === undefined || /^[ap]m$/i.test(parts.zone ?? '')) throw unknownForm()
  const { year, hour, minute, second = '00', fraction = '0', zone = '' } = parts
  const day = year === undefined ? null : fieldsOf(year, parts)
  try {
    const date = day && Temporal.PlainDate.from(day, { overflow: 'reject' })
    const clock =
      hour === undefined
        ? null
        : Temporal.PlainTime.from(`${hour.padStart(2, '0')}:${minute}:${second}.${fraction.slice(0, 9)}`)
    return { date, clock, zone }
  } catch {
    throw new Error('is a date or time that does not exist')
  }
}

function fieldsOf(yearText: string, parts: Partial<Record<string, string>>): Record<'year' | 'month' | 'day', number> {
  if (yearText.length < 4) throw ambiguous('its year has only two digits')
  const year = Number(yearText)
  if (parts.month !== undefined) return { year, month: monthOf(parts.month), day: Number(parts.day) }
  const numbers = [Number(parts.either), Number(parts.other)]
  const [month, day] = [Math.min(...numbers), Math.max(...numbers)]
  if (day <= 12 && day !== month) throw ambiguous('the day or the month can come first')
  return { year, month, day }
}

/** Reads a month's number, or the start of its English name. */
function monthOf(text: string): number {
  if (/^\d/.test(text)) return Number(text)
  const index = MONTHS.findIndex((month) => month.startsWith(text.toLowerCase()))
  if (index < 0) throw unknownForm()
  return index + 1
}

function format({ date, clock, zone: zoneText }: Reading, type: TimeType, assumed: Zone | null): string {
  const isClock = type === 'time' || type === 'timetz'
  if ((isClock ? clock : date) === null) throw new Error(isClock ? 'has no time of day' : 'has no date')
  const ignoresZone = (type === 'date' || type === 'time') && AMBIGUOUS_ABBREVIATIONS.includes(zoneText.toUpperCase())
  const written = ignoresZone ? null : readZone(zoneText)
  if (type === 'date') return String(date)
  if (type === 'time') return String(clock)
  // PostgreSQL applies the session's time zone to a text without an offset.
  if (date === null) return written === null ? String(clock) : `${clock}${constantOffsetOf(written)}`
  const local = date.toPlainDateTime(clock ?? undefined)
  const zone = written ?? (type === 'timestamp' ? 'UTC' : assumed)
  if (zone === null) return String(local).replace('T', ' ')
  const time = inZone(local, zone)
  if (type === 'timetz') return `${clock}${time.offset}`
  // An offset can move a date into the years 0000 and +010000, which PostgreSQL spells differently.
  return String(time.toInstant())
    .replace(/^0000(.*)/, '0001$1 BC')
    .replace(/^\+0/, '')
}

function inZone(local: Temporal.PlainDateTime, zone: Zone): Temporal.ZonedDateTime {
  try {
    return local.toZonedDateTime(zone, { disambiguation: 'reject' })
  } catch {
    throw ambiguous('a change of daylight saving time repeats or skips it')
  }
}

function constantOffsetOf(zone: Zone): string {
  const now = Temporal.Now.zonedDateTimeISO(zone)
  if (now.getTimeZoneTransition('next') !== null) throw ambiguous('the offset of its time zone depends on the date')
  return now.offset
}

function ambiguous(why: string): Error {
  return new Error(`is an ambiguous time: ${why}; ${ADVICE}`)
}

function unknownForm(): Error {
  return new Error(`is not a time in a known form; ${ADVICE}`)
}
