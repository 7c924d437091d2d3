/**
 * Reads the times that devices send, and writes them in ISO 8601. PostgreSQL would guess: its reading depends on
 * `DateStyle`, `TimeZone` and the time of the INSERT. Errors continue a sentence about the value, and never quote it.
 */

import { DAY_MS } from '../../base/time/time-zone.ts'
import { constantOffsetOf, offsetOf, readZone, type Zone } from './time-zones.ts'
import { AMBIGUOUS_ABBREVIATIONS } from './zone-abbreviations.ts'

export type TimeType = 'date' | 'time' | 'timetz' | 'timestamp' | 'timestamptz'

/** A time as it was written. */
interface Reading {
  /** The start of the day, as if it were in UTC. */
  dayMs: number | null
  /** Whole seconds since midnight. */
  seconds: number | null
  /** The digits after the seconds, with their point. */
  fraction: string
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
/** Punctuation that stands for a space, such as the colon after the date in an access log. */
const SEPARATOR = /[;@|]|(?<=^\d{4}[-/.](?:(?:\d\d?|[a-z]+)[-/.]\d\d?|\d{3})|\d{4}| AD):/gi
/** A time of day without colons: after a date, or alone. */
const COMPACT_TIME =
  /^(\d{8}(?=\d{6})|(?:\d{8}|\d{4}-\d\d-\d\d)-(?=\d{6})|[^:+]*?\d{4}[^:+]*?[T_,\s]|T?(?=\d{4}(?:$|\s*[+Z]|\s+[^\d\s]\S*(?: DST)?$)|\d{6}))(\d\d)(\d\d)(\d\d)?(?![\d:])/i
/** After a hyphen, a time needs its seconds, because `2025-12-01-05:00` is a date with an offset. */
const CLOCK =
  /(?:^T?|(?<![a-z])T|[\s,_/]|(?<=\d)-(?=\d+:\d+:))(\d\d?):(\d\d?)(?::(\d\d?)(?:[.,](\d+)|\.)?)?(?![\d:.])(?:\s*([ap])m(?![a-z]))?/i
/** The words of a date that do not change it. */
const FILLER = /^((sun|mon|tues?|wed(s|nes)?|thu(rs?)?|fri|sat(ur)?)(day)?|at|on|t|ad)$/
const DAY_OF_YEAR = /^(\d{4})[-./ ](\d{3})$/
/** The Julian day of 1970-01-01. */
const UNIX_JULIAN_DAY = 2_440_588
const MONTHS = 'january february march april may june july august september october november december'.split(' ')

/**
 * Returns the input text for a date or time column.
 * @param zone the session's time zone, or null if only PostgreSQL knows its rules
 */
export function timeOfText(input: string, type: TimeType, zone: Zone | null): string {
  if (type === 'timestamptz' && ISO_UTC.test(input)) return input
  const text = input.trim().replace(/^["'[(](.*)["'\])]$/, '$1')
  if (text.length > LENGTH_MAX) throw unknownForm()
  if (/^[-+]?infinity$/i.test(text)) return text
  if (UNIX_TEXT.test(text)) return timeOfUnix(Number(text), type)
  if (/^(now|today|tomorrow|yesterday|epoch|allballs)\b/i.test(text))
    throw ambiguous('it is a word that stands for a time')
  const isClock = (type === 'time' || type === 'timetz') && /^\d{4}(\d\d(\.\d+)?)?$/.test(text)
  const isDate = DAY_OF_YEAR.test(text) || (text.length !== 12 && COMPACT_DATE.test(text))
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

function read(input: string): Reading {
  const text = input
    .replace(SEPARATOR, ' ')
    .replace(
      COMPACT_TIME,
      (_, date, hours, minutes, seconds = '00') =>
        `${date.replace(/(?<![a-z])T$/i, '')} ${hours}:${minutes}:${seconds}`,
    )
  const clock = CLOCK.exec(text)
  if (clock === null) {
    const { dayMs, zone } = readDateAndZone(text.replace(/^(\d{4}-\d\d-\d\d|\d{8})(?=[-+a-z])/i, '$1 '))
    if (dayMs === null) throw unknownForm()
    return { dayMs, seconds: null, fraction: '', zone }
  }
  const [{ length }, hoursText, minutes, seconds = '0', fraction, half] = clock
  let hours = Number(hoursText)
  if (hours > (half ? 12 : 24) || Number(minutes) > 59 || Number(seconds) > 60) throw impossible()
  if (half) hours = (hours % 12) + (half.toLowerCase() === 'p' ? 12 : 0)
  const total = hours * 3_600 + Number(minutes) * 60 + Number(seconds)
  if (total > 86_400) throw impossible()
  const after = text.slice(clock.index + length).replace(/([+-])\s+(?=\d+(?::|$))/, '$1')
  const { dayMs, zone } = readDateAndZone(`${text.slice(0, clock.index)} ${after}`)
  return { dayMs, seconds: total, fraction: fraction ? `.${fraction}` : '', zone }
}

/** Sorts the words around the time of day into a date and a zone. Programs print them in any order. */
function readDateAndZone(text: string): Pick<Reading, 'dayMs' | 'zone'> {
  const words = text.replace(/(?<=\d)(?=\+|Z$)/, ' ').match(/\(.*\)|[^\s,]+/g) ?? []
  const zone = words.filter((word) => /^\+|^-\d|:/.test(word) || !partsOf(word).every(isDatePart))
  const parts = words.filter((word) => !zone.includes(word)).flatMap(partsOf)
  if (parts.length === 0 && /^\d/.test(zone[0] ?? '')) throw unknownForm()
  return { dayMs: parts.length === 0 ? null : readDate(parts), zone: zone.join(' ') }
}

function partsOf(word: string): string[] {
  return (word.toLowerCase().match(/\d+|[^\d./_()-]+/g) ?? []).filter((part) => !FILLER.test(part))
}

function isDatePart(part: string): boolean {
  return /^(\d+|j|bc)$/.test(part) || monthOf(part) > 0
}

/** Returns 1 for January, and 0 for a word that is no month. */
function monthOf(name = ''): number {
  return name.length < 3 ? 0 : MONTHS.findIndex((month) => month.startsWith(name)) + 1
}

function readDate(parts: readonly string[]): number {
  const text = parts.join(' ')
  if (/^j \d{1,7}$/.test(text)) return (Number(parts[1]) - UNIX_JULIAN_DAY) * DAY_MS
  if (DAY_OF_YEAR.test(text)) {
    const dayMs = dayOf(Number(parts[0]), 1, 1) + (Number(parts[1]) - 1) * DAY_MS
    if (new Date(dayMs).getUTCFullYear() !== Number(parts[0])) throw impossible()
    return dayMs
  }
  const words = text
    .replace(/ bc$/, '')
    .replace(/^(\d{4})(\d\d)(\d\d)$/, '$1 $2 $3')
    .split(' ')
  const numbers = words.filter((word) => /^(\d\d?|\d{4,5})$/.test(word))
  const named = monthOf(words.find((word) => !numbers.includes(word)))
  if (words.length !== 3 || numbers.length !== (named === 0 ? 3 : 2)) throw unknownForm()
  const yearAt = numbers.findIndex(({ length }) => length >= 4)
  if (yearAt < 0) throw ambiguous('its year has only two digits')
  const yearOfEra = Number(numbers.splice(yearAt, 1)[0])
  if (yearOfEra === 0) throw impossible()
  const year = text.endsWith('bc') ? 1 - yearOfEra : yearOfEra
  const [first = 0, second = 0] = numbers.map(Number)
  if (named > 0) return dayOf(year, named, first)
  if (yearAt === 1) throw unknownForm()
  if (yearAt === 0 || second > 12 || first === second) return dayOf(year, first, second)
  if (first > 12) return dayOf(year, second, first)
  throw ambiguous('the day or the month can come first')
}

function dayOf(year: number, month: number, day: number): number {
  const date = new Date(0)
  date.setUTCFullYear(year, month - 1, day)
  if (date.getUTCMonth() !== month - 1 || date.getUTCDate() !== day) throw impossible()
  return date.getTime()
}

function format({ dayMs, seconds, fraction, zone: zoneText }: Reading, type: TimeType, assumed: Zone | null): string {
  const isClock = type === 'time' || type === 'timetz'
  if (isClock ? seconds === null : dayMs === null) throw new Error(isClock ? 'has no time of day' : 'has no date')
  const ignoresZone = (type === 'date' || type === 'time') && AMBIGUOUS_ABBREVIATIONS.includes(zoneText.toUpperCase())
  const written = ignoresZone ? null : readZone(zoneText)
  if (type === 'date') return withDate(dayMs!, '')
  const localMs = (dayMs ?? 0) + (seconds ?? 0) * 1_000
  const clock = seconds === 86_400 ? '24:00:00' : clockOf(localMs) + fraction
  if (type === 'time') return clock
  const zone = written ?? (type === 'timestamp' ? 0 : assumed)
  // PostgreSQL applies the session's time zone to a text without an offset.
  if (written === null && type === 'timetz' && dayMs === null) return clock
  if (zone === null) return withDate(localMs, ` ${clockOf(localMs)}${fraction}`)
  const offset = dayMs === null ? constantOffsetOf(zone) : offsetOf(zone, localMs)
  if (offset === null && dayMs === null) throw ambiguous('the offset of its time zone depends on the date')
  if (offset === null) throw ambiguous('a change of daylight saving time repeats or skips it')
  if (type === 'timetz') return `${clock}${offset < 0 ? '-' : '+'}${clockOf(Math.abs(offset))}`
  return withDate(localMs - offset, `T${clockOf(localMs - offset)}${fraction}Z`)
}

function clockOf(ms: number): string {
  return new Date(ms).toISOString().slice(-13, -5)
}

/** Puts the date before `time`. PostgreSQL refuses the years 0000 and +010000, into which an offset can move a date. */
function withDate(ms: number, time: string): string {
  const date = new Date(ms)
  const year = date.getUTCFullYear()
  const text = `${String(year > 0 ? year : 1 - year).padStart(4, '0')}${date.toISOString().slice(-20, -14)}${time}`
  return year > 0 ? text : `${text} BC`
}

function ambiguous(why: string): Error {
  return new Error(`is an ambiguous time: ${why}; ${ADVICE}`)
}

function unknownForm(): Error {
  return new Error(`is not a time in a known form; ${ADVICE}`)
}

function impossible(): Error {
  return new Error('is a date or time that does not exist')
}
