/** Parses the start of a replay, and the topic filter `$stream/NAME[@START][;OPTION][/FILTER]` that contains it. */

import { BrokerError } from '../base/errors.ts'
import { findAmbiguity, parseQuantity } from '../base/options/quantity.ts'
import {
  asCivil,
  type CivilMs,
  civilNow,
  fromCivilMicros,
  type TimeSource,
  toCluster,
} from '../base/time/civil-time.ts'
import { type TimeZone, UTC } from '../base/time/time-zone.ts'
import type { StreamStart } from './contract.ts'

export const STREAM_PREFIX = '$stream/'

/** The option that puts the subscription's first two levels before each delivered topic. */
export const PREFIX_OPTION = 'prefix'

/** The parts of `$stream/NAME[@START][;OPTION][/FILTER]`. They are not validated. */
export interface StreamFilter {
  name: string
  start: string | null
  options: string[]
  filter: string | null
}

/** A time as a user gave it. `unixMicros` is set for a Unix time in microseconds or finer, which may be a record's `ts`. */
interface GivenTime {
  time: CivilMs
  unixMicros?: number
  isRelative?: boolean
}

/** The ISO forms that a start may have. The group is the offset. */
const ISO_TIME = /^\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::[0-5]\d(?:\.\d{1,9})?)?(Z|[+-]\d\d(?::?\d\d)?)?)?$/i
const TIME_FORMS = 'a duration such as -15m, an ISO date or time such as 2026-12-01T08:00:00Z, or Unix time'
const START_FORMS = `earliest, latest, ${TIME_FORMS}`
/** By the number of digits of a Unix time, how many more it has in microseconds. This holds from 2001 to 2286. */
const MISSING_DIGITS: Partial<Record<number, number>> = { 10: 6, 13: 3, 15: 0, 16: 0, 19: -3 }
/** Before this time, in 1973, Unix microseconds have fewer than 15 digits. Only a clock that was never set shows it. */
const UNSET_CLOCK_MS = 1e11
/** A number that is further ahead than this is probably not Unix time, but a date such as 2026120108. */
const UNIX_AHEAD_MS_MAX = 366 * 86_400_000
/** A start that was written as the filter's first level. */
const MISPLACED_START = /^(@earliest|@latest|@-\d+[a-z]+)(\/|$)|^@\d{4}-\d\d-\d\d/
/** Maximum characters of the input that an error message repeats. */
const QUOTED_MAX = 64

/** Returns null if the topic filter does not begin with `$stream/`. */
export function parseStreamFilter(subscription: string): StreamFilter | null {
  if (!subscription.startsWith(STREAM_PREFIX)) return null
  const slash = subscription.indexOf('/', STREAM_PREFIX.length)
  const [head = '', ...options] = subscription.slice(STREAM_PREFIX.length, slash < 0 ? undefined : slash).split(';')
  const at = head.indexOf('@')
  const start = at < 0 ? null : head.slice(at + 1)
  return {
    name: at < 0 ? head : head.slice(0, at),
    // `NAME@;prefix` has no start, like `NAME;prefix`.
    start: start === '' && options.length > 0 ? null : start,
    options,
    filter: slash < 0 ? null : subscription.slice(slash + 1),
  }
}

/** Returns the text that precedes the topic of each record that a stream subscription delivers. It may be empty. */
export function topicPrefixOf(subscription: string): string {
  if (!parseStreamFilter(subscription)?.options.includes(PREFIX_OPTION)) return ''
  return `${subscription.split('/', 2).join('/')}/`
}

/** Parses `earliest`, `latest` or a time as in {@link parseCivilTime}. Throws INVALID_ARGUMENT. */
export function parseStreamStart(text: string, clock: TimeSource, what = 'start'): StreamStart {
  const word = text.trim().toLowerCase()
  if (word === 'earliest' || word === 'latest') return word
  const { time, unixMicros } = parseTime(text, clock, what, START_FORMS, UTC)
  return unixMicros === undefined ? { timeMs: toCluster(clock, time) } : fromCivilMicros(clock, unixMicros)
}

/** Parses the user property `stream-offset`, which is a start or any number of Unix microseconds. Throws INVALID_ARGUMENT. */
export function parseStreamOffset(text: string, clock: TimeSource): StreamStart {
  // A reader that has seen no `ts` yet sends 0, or 0 + 1.
  if (text === '0' || text === '1') return 'earliest'
  return isDistantTime(text, clock)
    ? fromCivilMicros(clock, Number(text))
    : parseStreamStart(text, clock, 'stream-offset')
}

/** Says what looks mistaken about the start of a valid stream subscription, or returns null. */
export function startWarning(subscription: string, offset: string | undefined, clock: TimeSource): string | null {
  const parts = parseStreamFilter(subscription)
  if (parts === null || parts.start !== null) return null
  if (MISPLACED_START.test(parts.filter ?? ''))
    return `A level that begins with @ is part of the topic. For a start, write $stream/${parts.name}@START/FILTER`
  if (offset === undefined || Number(offset) <= 1 || !isDistantTime(offset, clock)) return null
  return `The stream-offset ${offset} is read as Unix microseconds, not as a position or a date`
}

/** Whether a number is far from today's Unix time in every unit. */
function isDistantTime(text: string, clock: TimeSource): boolean {
  return /^\d{1,18}$/.test(text) && fixedTimeOf(text, clock) === null
}

/** Returns the time that a start names. Returns null for a word, a duration and an invalid start. */
export function fixedTimeOf(start: string, clock: TimeSource, zone = UTC): CivilMs | null {
  const given = readTime(start.trim(), clock, zone)
  return given === null || typeof given === 'string' || given.isRelative ? null : given.time
}

/**
 * Parses a duration back from now, such as `-15m`, an ISO date or time, or Unix time.
 * A time without an offset is in `zone`. Throws INVALID_ARGUMENT.
 * @param what names the value in the error message
 */
export function parseCivilTime(text: string, clock: TimeSource, what = 'time', zone = UTC): CivilMs {
  return parseTime(text, clock, what, TIME_FORMS, zone).time
}

function parseTime(text: string, clock: TimeSource, what: string, forms: string, zone: TimeZone): GivenTime {
  const given = readTime(text.trim(), clock, zone) ?? `use ${forms}`
  if (typeof given !== 'string') return given
  throw new BrokerError('INVALID_ARGUMENT', `Invalid ${what} "${text.slice(0, QUOTED_MAX)}": ${given}`)
}

/** Returns the time, or advice on a time that is nearly right, or null. */
function readTime(text: string, clock: TimeSource, zone: TimeZone): GivenTime | string | null {
  const nowMs = civilNow(clock)
  const [, whole, fraction = ''] = /^(\d+)(?:\.(\d{1,9}))?$/.exec(text) ?? []
  if (whole !== undefined) return readUnixTime(whole, fraction, nowMs)
  const [, sign, duration] = /^([-+]?)(\d.*[a-z])$/i.exec(text) ?? []
  const agoMs = duration === undefined ? undefined : parseQuantity(duration, 'ms')
  if (agoMs !== undefined) {
    if (sign !== '-') return `a duration counts back from now, so write -${duration}`
    return findAmbiguity(duration!, 'ms') ?? { time: asCivil(Math.floor(nowMs - agoMs)), isRelative: true }
  }
  const isoMs = parseIsoMs(text, zone)
  return isoMs === null ? null : { time: asCivil(isoMs) }
}

/** Tells the unit from the number of digits. It shifts digits instead of multiplying, so that nothing is rounded. */
function readUnixTime(whole: string, fraction: string, nowMs: number): GivenTime | string {
  const missing = nowMs < UNSET_CLOCK_MS ? 0 : MISSING_DIGITS[whole.length]
  if (missing === undefined) {
    return 'a number must be Unix time in seconds, milliseconds, microseconds or nanoseconds (10, 13, 16 or 19 digits), not an offset or a date'
  }
  const unixMicros = Number((whole + fraction.padEnd(6, '0')).slice(0, whole.length + missing))
  const time = asCivil(Math.floor(unixMicros / 1_000))
  if (time > nowMs + UNIX_AHEAD_MS_MAX && nowMs >= UNSET_CLOCK_MS) {
    return 'as Unix time it is more than a year ahead; write a date as in 2026-12-01T08:00:00Z'
  }
  return missing <= 0 || unixMicros % 1_000 > 0 ? { time, unixMicros } : { time }
}

function parseIsoMs(text: string, zone: TimeZone): number | null {
  const match = ISO_TIME.exec(text)
  if (match === null) return null
  try {
    if (match[1] !== undefined) return Temporal.Instant.from(text).epochMilliseconds
    return zone.instantOf(Temporal.PlainDateTime.from(text).toZonedDateTime('UTC').epochMilliseconds)
  } catch {
    return null
  }
}
