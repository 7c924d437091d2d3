/**
 * Time zones. An instant is civil time in Unix ms. A wall time is what a clock in the zone shows, in ms since its
 * 1970-01-01 00:00.
 */

import { invalidInput } from '../text/invalid-input.ts'
import { formatUnixMs } from './clock.ts'

export const DAY_MS = 86_400_000

/** A `+` that was not percent-encoded in a URL arrives as a space. */
const OFFSET = /^([-+ ])([01]\d|2[0-3])(?::?([0-5]\d))?$/
/** The names of three letters in the tz database, apart from those of UTC. */
const SHORT_NAMES = ['CET', 'EET', 'MET', 'WET', 'EST', 'MST', 'HST', 'PRC', 'ROC', 'ROK']
/** Maximum days whose offsets a zone remembers. */
const DAYS_MAX = 64

/** The offsets of one day in UTC. No zone changes its offset twice in a day. */
interface Day {
  /** The offset just before the day begins. */
  beforeMs: number
  afterMs: number
  /** The first instant with the offset `afterMs`, or null if the two are equal. */
  changeMs: number | null
}

/** The offsets of a zone in the tz database. `Intl` takes microseconds per call, so the offsets are cached by day. */
class Rules {
  readonly #format: Intl.DateTimeFormat
  readonly #days = new Map<number, Day>()
  /** The database's own name, which may be an old alias such as Asia/Calcutta. */
  readonly name: string

  constructor(timeZone: string) {
    this.#format = new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' })
    this.name = this.#format.resolvedOptions().timeZone
  }

  day(number: number): Day {
    let day = this.#days.get(number)
    if (day !== undefined) return day
    let [low, high] = [number * DAY_MS - 1, (number + 1) * DAY_MS - 1]
    const [beforeMs, afterMs] = [this.#offsetAt(low), this.#offsetAt(high)]
    while (beforeMs !== afterMs && high - low > 1) {
      const middle = Math.floor((low + high) / 2)
      if (this.#offsetAt(middle) === beforeMs) low = middle
      else high = middle
    }
    day = { beforeMs, afterMs, changeMs: beforeMs === afterMs ? null : high }
    if (this.#days.size === DAYS_MAX) this.#days.clear()
    this.#days.set(number, day)
    return day
  }

  #offsetAt(instantMs: number): number {
    const text = this.#format.format(instantMs)
    const [, sign, hours = 0, minutes = 0, seconds = 0] = /GMT(?:(.)(\d+):(\d+)(?::(\d+))?)?/.exec(text)!
    return (
      (sign === '+' || sign === undefined ? 1_000 : -1_000) *
      (Number(hours) * 3_600 + Number(minutes) * 60 + Number(seconds))
    )
  }
}

/** By name in upper case. The tz database bounds this cache. Creating a formatter takes about a millisecond. */
const rulesByName = new Map<string, Rules>()

export class TimeZone {
  readonly name: string
  /** A number is a fixed offset in ms. */
  readonly #rules: number | Rules

  /** Returns the zone with a name from the tz database, in any letter case, or null if there is none. */
  static named(name: string): TimeZone | null {
    const key = name.toUpperCase()
    try {
      if (!rulesByName.has(key)) rulesByName.set(key, new Rules(key))
    } catch {
      return null
    }
    const rules = rulesByName.get(key)!
    if (rules.name.toUpperCase() === key) return new TimeZone(rules.name, rules)
    if (SHORT_NAMES.includes(key)) return new TimeZone(key, rules)
    // Intl also knows abbreviations, but takes BST for Bangladesh, for example.
    return key.length === 3 && rules.name !== 'UTC' ? null : new TimeZone(name, rules)
  }

  static fixed(offsetMs: number, name = formatOffset(offsetMs)): TimeZone {
    return new TimeZone(name, offsetMs)
  }

  private constructor(name: string, rules: number | Rules) {
    this.name = name
    this.#rules = rules
  }

  /** Returns the wall time minus the instant. */
  offsetAt(instantMs: number): number {
    if (typeof this.#rules === 'number') return this.#rules
    const { beforeMs, afterMs, changeMs } = this.#rules.day(Math.floor(instantMs / DAY_MS))
    return changeMs !== null && instantMs < changeMs ? beforeMs : afterMs
  }

  /** Returns the instant in (`afterMs`, `untilMs`] at which the offset changes, or null. The span is at most a day. */
  changeBetween(afterMs: number, untilMs: number): number | null {
    if (typeof this.#rules === 'number') return null
    for (let day = Math.floor(afterMs / DAY_MS); day * DAY_MS <= untilMs; day++) {
      const { changeMs } = this.#rules.day(day)
      if (changeMs !== null && changeMs > afterMs && changeMs <= untilMs) return changeMs
    }
    return null
  }

  /** Returns the instants at which the clock shows a wall time, in order: none if it was skipped, two if repeated. */
  instantsOf(wallMs: number): number[] {
    const nearby = new Set([this.offsetAt(wallMs - DAY_MS), this.offsetAt(wallMs + DAY_MS)])
    const instants = Array.from(nearby, (offsetMs) => wallMs - offsetMs)
    return instants.filter((instantMs) => nearby.size === 1 || instantMs + this.offsetAt(instantMs) === wallMs)
  }

  /** Returns the first instant at which the clock shows a wall time. A time that was skipped means the end of the gap. */
  instantOf(wallMs: number): number {
    const [first] = this.instantsOf(wallMs)
    if (first !== undefined) return first
    const latestMs = wallMs - this.offsetAt(wallMs - DAY_MS)
    return this.changeBetween(wallMs - this.offsetAt(wallMs + DAY_MS), latestMs) ?? latestMs
  }

  /** Formats an instant as ISO 8601, with the offset or, in UTC, with Z. */
  format(instantMs: number): string {
    if (this.#rules === 0) return formatUnixMs(instantMs)
    // ISO 8601 has no seconds in an offset. Some zones had them before 1972.
    const offsetMs = Math.round(this.offsetAt(instantMs) / 60_000) * 60_000
    return formatUnixMs(instantMs + offsetMs).slice(0, -1) + formatOffset(offsetMs)
  }
}

export const UTC = TimeZone.fixed(0, 'UTC')

/** Parses an IANA name or an offset. Throws INVALID_ARGUMENT. */
export function parseTimeZone(text = 'UTC'): TimeZone {
  if (/^(?:utc|z)$/i.test(text)) return UTC
  const [, sign, hours, minutes = '0'] = OFFSET.exec(text) ?? []
  if (sign !== undefined)
    return TimeZone.fixed((sign === '-' ? -60_000 : 60_000) * (Number(hours) * 60 + Number(minutes)))
  const zone = /^[a-z][\w+/-]*$/i.test(text) ? TimeZone.named(text) : null
  if (zone !== null) return zone
  throw invalidInput('time zone', text, 'use an IANA name such as Europe/Berlin, or an offset such as +05:30')
}

function formatOffset(offsetMs: number): string {
  const minutes = Math.abs(offsetMs) / 60_000
  const pad = (value: number) => String(value).padStart(2, '0')
  return `${offsetMs < 0 ? '-' : '+'}${pad(Math.floor(minutes / 60))}:${pad(minutes % 60)}`
}
