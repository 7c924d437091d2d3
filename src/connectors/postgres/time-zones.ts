/** The time zones in devices' times. Errors continue a sentence about the value, and never quote it. */
import { TimeZone } from '../../base/time-zone.ts'

/** A fixed offset from UTC in ms, or the rules of a named zone such as `Europe/Berlin`. */
export type Zone = number | TimeZone

const HOUR_MS = 3_600_000
/** The abbreviations with one meaning in practice, in hours. CST, IST and BST, for example, have several. */
const ABBREVIATIONS = new Map(
  Object.entries({
    Z: 0,
    ZULU: 0,
    UT: 0,
    UTC: 0,
    GMT: 0,
    WET: 0,
    WEST: 1,
    CET: 1,
    CEST: 2,
    MEZ: 1,
    MESZ: 2,
    EET: 2,
    EEST: 3,
    MSK: 3,
    WAT: 1,
    SAST: 2,
    EAT: 3,
    PKT: 5,
    ICT: 7,
    HKT: 8,
    SGT: 8,
    JST: 9,
    KST: 9,
    AWST: 8,
    ACST: 9.5,
    ACDT: 10.5,
    AEST: 10,
    AEDT: 11,
    NZST: 12,
    NZDT: 13,
    BRT: -3,
    EST: -5,
    EDT: -4,
    CDT: -5,
    MST: -7,
    MDT: -6,
    PST: -8,
    PDT: -7,
    AKST: -9,
    AKDT: -8,
    HST: -10,
  }),
)
/** JavaScript, Java and Go print the zone's name after the offset. */
const OFFSET =
  /^(?:Z(?=\[)|(?:UTC|GMT)?\s*([+-])(\d\d?)(?::?([0-5]\d))?(?::00)?)(?:\s*\(.*\)|\[.*\]|\s+[A-Z]+|\s+[+-]\d+)?$/i

/** Returns null for an empty text, and throws for one that names no single zone. */
export function readZone(text: string): Zone | null {
  if (text === '') return null
  const name = text.toUpperCase()
  if (ABBREVIATIONS.has(name)) return ABBREVIATIONS.get(name)! * HOUR_MS
  const [offset, sign, hours = 0, minutes = 0] = OFFSET.exec(text) ?? []
  if (offset !== undefined && Number(hours) < 16)
    return (sign === '-' ? -1 : 1) * (Number(hours) * HOUR_MS + Number(minutes) * 60_000)
  const zone = namedZone(name.replace(/^\[(.*)\]$/, '$1'))
  if (zone === null) throw new Error('has an unknown or ambiguous time zone; send a UTC offset, such as +01:00')
  return zone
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
