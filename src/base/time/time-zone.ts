/**
 * Time zones. An instant is civil time in Unix ms. A wall time is what a clock in the zone shows, in ms since its
 * 1970-01-01 00:00.
 */

import { invalidInput } from '../text/invalid-input.ts'
import { formatUnixMs } from './clock.ts'

export const DAY_MS = 86_400_000

/** A `+` that was not percent-encoded in a URL arrives as a space. */
const OFFSET = /^([-+ ])([01]\d|2[0-3])(?::?([0-5]\d))?$/

/** The instants in [`fromMs`, `untilMs`) have the same offset. */
interface Period {
  fromMs: number
  untilMs: number
  offsetMs: number
}

export class TimeZone {
  readonly name: string
  /** The identifier for Temporal: a name from the tz database, or an offset. */
  readonly #id: string
  /** The period of the latest call. A scan calls for every interval, and Temporal takes microseconds. */
  #period: Period = { fromMs: 0, untilMs: 0, offsetMs: 0 }

  /** Returns the zone with a name from the tz database, in any letter case, or null if there is none. */
  static named(name: string): TimeZone | null {
    // Temporal also takes offsets and whole times for zones.
    if (!/^[a-z][\w+/-]*$/i.test(name)) return null
    try {
      return new TimeZone(new Temporal.ZonedDateTime(0n, name).timeZoneId)
    } catch {
      return null
    }
  }

  static fixed(offsetMs: number, name?: string): TimeZone {
    return new TimeZone(formatOffset(offsetMs), name)
  }

  private constructor(id: string, name = id) {
    this.name = name
    this.#id = id
  }

  /** Returns the wall time minus the instant. */
  offsetAt(instantMs: number): number {
    return this.#periodAt(instantMs).offsetMs
  }

  /** Returns the first instant in (`afterMs`, `untilMs`] at which the offset changes, or null. */
  changeBetween(afterMs: number, untilMs: number): number | null {
    const changeMs = this.#periodAt(afterMs).untilMs
    return changeMs <= untilMs ? changeMs : null
  }

  /** Returns the first instant at which the clock shows a wall time. A time that was skipped means the end of the gap. */
  instantOf(wallMs: number): number {
    const wall = Temporal.Instant.fromEpochMilliseconds(wallMs).toZonedDateTimeISO('UTC').toPlainDateTime()
    const time = wall.toZonedDateTime(this.#id, { disambiguation: 'earlier' })
    return (time.toPlainDateTime().equals(wall) ? time : time.getTimeZoneTransition('next')!).epochMilliseconds
  }

  /** Formats an instant as ISO 8601, with the offset or, in UTC, with Z. */
  format(instantMs: number): string {
    if (this.#id === '+00:00') return formatUnixMs(instantMs)
    // ISO 8601 has no seconds in an offset. Some zones had them before 1972.
    const offsetMs = Math.round(this.offsetAt(instantMs) / 60_000) * 60_000
    return formatUnixMs(instantMs + offsetMs).slice(0, -1) + formatOffset(offsetMs)
  }

  #periodAt(instantMs: number): Period {
    if (instantMs >= this.#period.fromMs && instantMs < this.#period.untilMs) return this.#period
    const time = Temporal.Instant.fromEpochMilliseconds(Math.floor(instantMs)).toZonedDateTimeISO(this.#id)
    this.#period = {
      fromMs: time.add({ milliseconds: 1 }).getTimeZoneTransition('previous')?.epochMilliseconds ?? -Infinity,
      untilMs: time.getTimeZoneTransition('next')?.epochMilliseconds ?? Infinity,
      offsetMs: time.offsetNanoseconds / 1e6,
    }
    return this.#period
  }
}

export const UTC = TimeZone.fixed(0, 'UTC')

/** Parses an IANA name or an offset. Throws INVALID_ARGUMENT. */
export function parseTimeZone(text = 'UTC'): TimeZone {
  if (/^(?:utc|z)$/i.test(text)) return UTC
  const [, sign, hours, minutes = '0'] = OFFSET.exec(text) ?? []
  if (sign !== undefined)
    return TimeZone.fixed((sign === '-' ? -60_000 : 60_000) * (Number(hours) * 60 + Number(minutes)))
  const zone = TimeZone.named(text)
  if (zone !== null) return zone
  throw invalidInput('time zone', text, 'use an IANA name such as Europe/Berlin, or an offset such as +05:30')
}

/** Formats an offset in ms, such as `+05:30`. */
export function formatOffset(offsetMs: number): string {
  const minutes = Math.abs(offsetMs) / 60_000
  const pad = (value: number) => String(value).padStart(2, '0')
  return `${offsetMs < 0 ? '-' : '+'}${pad(Math.floor(minutes / 60))}:${pad(minutes % 60)}`
}
