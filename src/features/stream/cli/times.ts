/** Shows the times of a command line in UTC and in local time. One without a zone means UTC, which people do not expect. */

import { parseQuantity } from '../../../base/options/quantity.ts'
import type { TimeZone } from '../../../base/time/time-zone.ts'
import { printFailure } from '../../../command/report-error.ts'
import { fixedTimeOf } from '../../../stream/index.ts'
import { localZone } from './local-zone.ts'

const WITHOUT_ZONE = /^\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?)?$/i

/** Continues {@link zoneAdvice} for the commands that have the option. */
export const ZONE_OPTION_ADVICE = ' or add --time-zone local'

export function lacksZone(text: string | null | undefined): text is string {
  return WITHOUT_ZONE.test(text ?? '')
}

/**
 * Formats a time as in `2026-12-29 10:00:00 UTC (2026-12-29 19:00:00 in Asia/Tokyo)`. Unknown forms stay as typed.
 * @param zone the zone of `--time-zone`. It applies to a time without an offset, and is shown instead of this machine's.
 */
export function formatInBothZones(text: string, zone?: TimeZone): string {
  const nowMs = Date.now()
  const ms = text.startsWith('-')
    ? nowMs - (parseQuantity(text.slice(1), 'ms') ?? Number.NaN)
    : (fixedTimeOf(text, { now: () => nowMs }, zone) ?? Number.NaN)
  const date = new Date(ms)
  if (Number.isNaN(date.getTime())) return text
  const notes = [...inOtherZone(date, zone), ...(ms > nowMs ? ['in the future'] : [])]
  const utc = `${date.toLocaleString('sv-SE', { timeZone: 'UTC' })} UTC`
  return notes.length === 0 ? utc : `${utc} (${notes.join(', ')})`
}

function inOtherZone(date: Date, given: TimeZone | undefined): string[] {
  const zone = given ?? localZone()
  if (zone === null || (given === undefined && zone.offsetAt(date.getTime()) === 0)) return []
  const wall = zone.format(date.getTime()).slice(0, 19).replace('T', ' ')
  return zone.name === 'UTC' ? [] : [`${wall} in ${zone.name}`]
}

/** Says how to write a time without a zone as local time. Returns null if that would change nothing. */
export function zoneAdvice(text: string | null | undefined): string | null {
  if (!lacksZone(text)) return null
  const zone = localZone()
  if (zone === null) return 'A time without a zone is UTC. For local time, write its offset'
  const instantMs = fixedTimeOf(text, Date, zone)
  if (instantMs === null || zone.offsetAt(instantMs) === 0) return null
  return `A time without a zone is UTC. For local time, write ${withTimeOfDay(text)}${zone.format(instantMs).slice(-6)}`
}

/** Warns about each time without a zone, unless this machine uses UTC. */
export function warnOfMissingZones(times: readonly (string | null | undefined)[], moreAdvice = ''): void {
  for (const text of times) {
    const advice = zoneAdvice(text)
    if (advice !== null) printFailure(`warning: ${text} means ${formatInBothZones(text!)}. ${advice}${moreAdvice}`)
  }
}

function withTimeOfDay(text: string): string {
  return text.includes(':') ? text.toUpperCase().replace(' ', 'T') : `${text}T00:00`
}
