/**
 * Finds this machine's time zone. Node.js misreads some values of TZ without an error: it takes POSIX rules such as
 * `CET-1CEST,M3.5.0,M10.5.0/3` for UTC, and `BST` for Bangladesh. So TZ is read here.
 */
import { TimeZone, UTC } from '../../../base/time/time-zone.ts'

/** A POSIX zone with a fixed offset, such as `JST-9`. The offset counts westwards. */
const POSIX = /^(?:[a-z]{3,}|<[\w+-]{3,}>)([+-]?)(2[0-3]|[01]?\d)(?::([0-5]\d)(?::00)?)?$/i

/** Returns null unless the zone has an IANA name or a fixed offset. */
export function localZone(): TimeZone | null {
  const text = process.env.TZ?.replace(/^:/, '') ?? Temporal.Now.timeZoneId()
  if (/^((Etc\/)?UTC)?$/.test(text)) return UTC
  const [, sign, hours, minutes = '0'] = POSIX.exec(text) ?? []
  if (hours === undefined) return TimeZone.named(text)
  const offsetMs = (sign === '-' ? 60_000 : -60_000) * (Number(hours) * 60 + Number(minutes))
  return offsetMs === 0 ? UTC : TimeZone.fixed(offsetMs)
}
