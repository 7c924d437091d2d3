/**
 * Time zones. An instant is civil time in Unix ms. A wall time is what a clock in the zone shows, in ms since its
 * 1970-01-01 00:00.
 */
import type { Temporal } from 'temporal-polyfill'
import { formatUnixMs } from '../../base/clock.ts'
import { invalidInput } from './invalid-input.ts'

export const DAY_MS = 86_400_000

/** A `+` that was not percent-encoded in a URL arrives as a space. */
const OFFSET = /^([-+ ])([01]\d|2[0-3])(?::?([0-5]\d))?$/
const NAME = /^[a-z][\w+/-]{0,63}$/i
/** Maximum days whose offsets a zone remembers. */
const DAYS_MAX = 1_024

/** The offsets of one day in UTC. No zone changes its offset twice in a day. */
interface Day {
  /** The offset just before the day begins. */
  beforeMs: number
  afterMs: number
  /** The first instant with the offset `afterMs`, or null if the two are equal. */
  changeMs: number | null
}

export class TimeZone {
  readonly name: string
  /** A fixed offset in ms, or the library that knows the rules of the named zone. */
  readonly #rules: number | typeof Temporal
  readonly #days = new Map<number, Day>()

  constructor(name: string, rules: number | typeof Temporal) {
    this.name = name
    this.#rules = rules
  }

  /** Returns the wall time minus the instant. It calls the library only for the first instant of a day that it sees. */
  offsetAt(instantMs: number): number {
    if (typeof this.#rules === 'number') return this.#rules
    const { beforeMs, afterMs, changeMs } = this.#day(this.#rules, Math.floor(instantMs / DAY_MS))
    return changeMs !== null && instantMs < changeMs ? beforeMs : afterMs
  }

  /** Returns the instant in (`afterMs`, `untilMs`] at which the offset changes, or null. The span is at most a day. */
  changeBetween(afterMs: number, untilMs: number): number | null {
    if (typeof this.#rules === 'number') return null
    for (let day = Math.floor(afterMs / DAY_MS); day * DAY_MS <= untilMs; day++) {
      const { changeMs } = this.#day(this.#rules, day)
      if (changeMs !== null && changeMs > afterMs && changeMs <= untilMs) return changeMs
    }
    return null
  }

  /** Returns the first instant at which the clock shows a wall time. A time that was skipped means the end of the gap. */
  instantOf(wallMs: number): number {
    const early = wallMs - this.offsetAt(wallMs - DAY_MS)
    if (early + this.offsetAt(early) === wallMs) return early
    const late = wallMs - this.offsetAt(wallMs + DAY_MS)
    return late + this.offsetAt(late) === wallMs ? late : (this.changeBetween(late, early) ?? early)
  }

  /** Formats an instant as ISO 8601, with the offset or, in UTC, with Z. */
  format(instantMs: number): string {
    if (this.#rules === 0) return formatUnixMs(instantMs)
    // ISO 8601 has no seconds in an offset. Some zones had them before 1972.
    const offsetMs = Math.round(this.offsetAt(instantMs) / 60_000) * 60_000
    return formatUnixMs(instantMs + offsetMs).slice(0, -1) + formatOffset(offsetMs)
  }

  #day({ Instant }: typeof Temporal, number: number): Day {
    let day = this.#days.get(number)
    if (day !== undefined) return day
    const at = (instantMs: number) => Instant.fromEpochMilliseconds(instantMs).toZonedDateTimeISO(this.name)
    const before = at(number * DAY_MS - 1)
    const beforeMs = before.offsetNanoseconds / 1e6
    const afterMs = at((number + 1) * DAY_MS - 1).offsetNanoseconds / 1e6
    const changeMs = beforeMs === afterMs ? null : before.getTimeZoneTransition('next')!.epochMilliseconds
    day = { beforeMs, afterMs, changeMs }
    if (this.#days.size === DAYS_MAX) this.#days.clear()
    this.#days.set(number, day)
    return day
  }
}

export const UTC = new TimeZone('UTC', 0)

/** Resolves an IANA name or an offset. Only a name loads the library. Rejects with INVALID_ARGUMENT. */
export async function loadTimeZone(text = 'UTC'): Promise<TimeZone> {
  if (/^(?:utc|z)$/i.test(text)) return UTC
  const [, sign, hours, minutes = '0'] = OFFSET.exec(text) ?? []
  if (sign !== undefined) {
    const offsetMs = (sign === '-' ? -60_000 : 60_000) * (Number(hours) * 60 + Number(minutes))
    return new TimeZone(formatOffset(offsetMs), offsetMs)
  }
  const invalid = invalidInput('time zone', text, 'use an IANA name such as Europe/Berlin, or an offset such as +05:30')
  // Temporal would also take the zone out of a whole date and time.
  if (!NAME.test(text)) throw invalid
  const { Temporal } = await import('temporal-polyfill')
  try {
    return new TimeZone(new Temporal.ZonedDateTime(0n, text).timeZoneId, Temporal)
  } catch {
    throw invalid
  }
}

function formatOffset(offsetMs: number): string {
  const minutes = Math.abs(offsetMs) / 60_000
  const pad = (value: number) => String(value).padStart(2, '0')
  return `${offsetMs < 0 ? '-' : '+'}${pad(Math.floor(minutes / 60))}:${pad(minutes % 60)}`
}
