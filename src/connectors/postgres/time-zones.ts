/** The time zones in devices' times. Errors continue a sentence about the value, and never quote it. */
import { TimeZone } from '../../base/time/time-zone.ts'
import { ABBREVIATIONS } from './zone-abbreviations.ts'

/** A fixed offset from UTC in ms, or the rules of a named zone such as `Europe/Berlin`. */
export type Zone = number | TimeZone

const HOUR_MS = 3_600_000
/** JavaScript, Java and Go print the zone's name after the offset. */
const OFFSET =
  /^(?:Z(?=\[)|([A-Z]{2,6})?\s*([+-])(\d\d?)(?::?([0-5]\d))?(?::([0-5]\d))?)(?:\s*\(.*\)|\s*\[.*\]|\s+[A-Z]+|\s+[+-]\d+)?$/

/** Returns null for an empty text, and throws for one that names no single zone. */
export function readZone(text: string): Zone | null {
  if (text === '') return null
  const name = text.toUpperCase().replace(/^[[(](.*)[\])]$/, '$1')
  const zone = abbreviatedZone(name) ?? readOffset(name) ?? (/^[A-Z][\w+/-]*$/.test(name) ? TimeZone.named(name) : null)
  if (zone === null) throw new Error('has an unknown or ambiguous time zone; send a UTC offset, such as +01:00')
  return zone
}

function abbreviatedZone(name: string): Zone | null {
  const standard = name.replace(/ DST$/, '')
  const meaning = ABBREVIATIONS.get(standard)
  if (typeof meaning === 'number') return (meaning + Number(standard !== name)) * HOUR_MS
  return meaning === undefined || standard !== name ? null : TimeZone.named(meaning)
}

function readOffset(text: string): number | null {
  const [offset, prefix = 'UTC', sign, hours = 0, minutes = 0, seconds = 0] =
    OFFSET.exec(text.replace(/^([A-Z]{3,})(?=\d)/, '$1+')) ?? []
  if (offset === undefined || Number(hours) >= 16) return null
  const ms = Number(hours) * HOUR_MS + Number(minutes) * 60_000 + Number(seconds) * 1_000
  // POSIX writes CET-1 where people write CET+1. The abbreviation tells the direction.
  if (/^(UTC|GMT)$/.test(prefix) && /[-+[]/.test(text)) return sign === '-' ? -ms : ms
  const named = abbreviatedZone(prefix)
  return typeof named === 'number' && Math.abs(named) === ms ? named : null
}

/** Returns the offset of a zone that has only one this year, or null. */
export function constantOffsetOf(zone: Zone): number | null {
  if (typeof zone === 'number') return zone
  const year = new Date().getUTCFullYear()
  const [january, july] = [0, 6].map((month) => zone.offsetAt(Date.UTC(year, month)))
  return january === july ? january! : null
}

/** Returns the zone for a name of the form `Area/Location`, or null if the tz database lacks it. */
export function namedZone(name: string): Zone | null {
  if (name.toUpperCase() === 'UTC') return 0
  return name.includes('/') ? TimeZone.named(name) : null
}

/** Returns the zone's offset in ms at a local time, or null if that time occurs twice or never. */
export function offsetOf(zone: Zone, localMs: number): number | null {
  if (typeof zone === 'number') return zone
  const instants = zone.instantsOf(localMs)
  return instants.length === 1 ? localMs - instants[0]! : null
}
