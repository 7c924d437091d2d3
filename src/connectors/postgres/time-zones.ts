/** The time zones in devices' times. Errors continue a sentence about the value, and never quote it. */
import { formatOffset, TimeZone } from '../../base/time/time-zone.ts'
import { ABBREVIATIONS } from './zone-abbreviations.ts'

/** An identifier for Temporal: an offset such as `+01:00`, or a name such as `Europe/Berlin`. */
export type Zone = string

/** RFC 9557 adds the zone's name to the offset, in brackets. */
const OFFSET = /^(Z|[+-](?:0\d|1[0-5])(?::?[0-5]\d)?)(?:\[.*\])?$/

/** Returns null for an empty text, and throws for one that names no single zone. */
export function readZone(text: string): Zone | null {
  if (text === '') return null
  const name = text.toUpperCase()
  const offset = OFFSET.exec(name)?.[1]
  const zone = ABBREVIATIONS.get(offset ?? name) ?? offset ?? TimeZone.named(name)?.name
  if (zone === undefined) throw new Error('has an unknown or ambiguous time zone; send a UTC offset, such as +01:00')
  return typeof zone === 'number' ? formatOffset(zone * 3_600_000) : zone
}

/** Returns the zone for UTC or a name of the form `Area/Location`, or null if the tz database lacks it. */
export function namedZone(name: string): Zone | null {
  return /^UTC$|\//i.test(name) ? (TimeZone.named(name)?.name ?? null) : null
}
