/** Divides civil time into intervals that align to the clock of a time zone. */

import { findAmbiguity, parseQuantity } from '../../base/options/quantity.ts'
import { invalidInput } from '../../base/text/invalid-input.ts'
import { DAY_MS, type TimeZone } from '../../base/time/time-zone.ts'

const EVERY_MS_MIN = 10
const EVERY_MS_MAX = 366 * DAY_MS
/** Intervals of whole days count from Monday, 5 January 1970, so that weeks begin on Monday. */
const FIRST_MONDAY_MS = 4 * DAY_MS
const MONTHS_OR_YEARS = /^([\d.,]+)\s*(?:mo(?:s|ns?|nths?)?|(y(?:rs?|ears?)?))$/i
const YEARS_MAX = 10

/** The length of an interval, in ms or in calendar months. */
export type Every = number | { months: number }

/** `endMs` is exclusive, and is the start of the next interval. */
export interface Interval {
  startMs: number
  endMs: number
}

/** Parses the length of an interval. Throws INVALID_ARGUMENT. */
export function parseEvery(text: string): Every {
  const invalid = (advice: string) => invalidInput('interval', text, advice)
  if (/^\d+\s*M$/.test(text.trim())) throw invalid('write 1mo for a month, or 1m for a minute')
  const [, count, years] = MONTHS_OR_YEARS.exec(text.trim()) ?? []
  if (count !== undefined) {
    const months = Number(count) * (years === undefined ? 1 : 12)
    const fitsYears = 12 % months === 0 || months % 12 === 0
    if (/^[1-9]\d*$/.test(count) && fitsYears && months <= 12 * YEARS_MAX) return { months }
    throw invalid(`use 1mo, 2mo, 3mo, 4mo or 6mo, or whole years up to ${YEARS_MAX}y`)
  }
  const everyMs = /[a-z]/i.test(text) ? parseQuantity(text, 'ms') : undefined
  if (everyMs === undefined) throw invalid('use a duration with a unit, such as 30s, 5m, 1h, 1d, 1w, 1mo or 1y')
  const ambiguity = findAmbiguity(text, 'ms')
  if (ambiguity !== null) throw invalid(ambiguity)
  if (everyMs < EVERY_MS_MIN || everyMs > EVERY_MS_MAX) throw invalid('it must be from 10ms to 366d')
  if (!Number.isInteger(everyMs)) throw invalid('it must be a whole number of milliseconds')
  if (everyMs > DAY_MS && everyMs % DAY_MS !== 0) throw invalid('above 24h, it must be a whole number of days')
  return everyMs
}

/** Returns the interval that contains an instant. */
export function intervalAt(instantMs: number, every: Every, zone: TimeZone): Interval {
  if (typeof every === 'number' && every < DAY_MS)
    return { startMs: startOf(instantMs, every, zone), endMs: endOf(instantMs, every, zone) }
  const wallMs = instantMs + zone.offsetAt(instantMs)
  const boundary = (later: number) => zone.instantOf(firstMidnight(wallMs, every, later))
  const endMs = boundary(1)
  if (instantMs < endMs) return { startMs: boundary(0), endMs }
  // The clock was set back across midnight, and the new day had already begun.
  return { startMs: endMs, endMs: boundary(2) }
}

/** Returns the wall time at which an interval of days or months begins, `later` intervals after that of `wallMs`. */
function firstMidnight(wallMs: number, every: Every, later: number): number {
  if (typeof every === 'number') return floorTo(wallMs - FIRST_MONDAY_MS, every) + FIRST_MONDAY_MS + later * every
  const date = new Date(wallMs)
  const month = floorTo(12 * date.getUTCFullYear() + date.getUTCMonth(), every.months) + later * every.months
  return Date.UTC(Math.floor(month / 12), month % 12)
}

function startOf(instantMs: number, everyMs: number, zone: TimeZone): number {
  const offsetMs = zone.offsetAt(instantMs)
  const startMs = markBefore(instantMs + offsetMs, everyMs) - offsetMs
  const changeMs = zone.changeBetween(startMs, instantMs)
  if (changeMs === null) return startMs
  return beginsInterval(changeMs, everyMs, zone) ? changeMs : startOf(changeMs - 1, everyMs, zone)
}

function endOf(instantMs: number, everyMs: number, zone: TimeZone): number {
  const offsetMs = zone.offsetAt(instantMs)
  const wallMs = instantMs + offsetMs
  const endMs = Math.min(markBefore(wallMs, everyMs) + everyMs, floorTo(wallMs, DAY_MS) + DAY_MS) - offsetMs
  const changeMs = zone.changeBetween(instantMs, endMs)
  if (changeMs === null) return endMs
  return beginsInterval(changeMs, everyMs, zone) ? changeMs : endOf(changeMs, everyMs, zone)
}

/** Whether a change of the offset sets the clock onto a mark, or across one. */
function beginsInterval(changeMs: number, everyMs: number, zone: TimeZone): boolean {
  const wallMs = changeMs + zone.offsetAt(changeMs)
  const markMs = markBefore(wallMs, everyMs)
  return markMs === wallMs || markMs !== markBefore(changeMs - 1 + zone.offsetAt(changeMs - 1), everyMs)
}

/** Returns the last mark at or before a wall time. Marks are the multiples of `everyMs` after each midnight. */
function markBefore(wallMs: number, everyMs: number): number {
  const midnightMs = floorTo(wallMs, DAY_MS)
  return midnightMs + floorTo(wallMs - midnightMs, everyMs)
}

function floorTo(value: number, step: number): number {
  return Math.floor(value / step) * step
}
