/** The options with which `read` and `purge` select messages. */
import { BrokerError } from '../../../base/errors.ts'
import { parseTimeZone, type TimeZone } from '../../../base/time/time-zone.ts'
import { CommandError, EXIT, usageError } from '../../../command/exit.ts'
import type { Flags } from './declaration.ts'
import { localZone } from './local-zone.ts'

export type SelectionFlags = Omit<Flags<'purge'>, 'yes'>

export type ReadFlags = Flags<'read'>

/** Resolves `--time-zone`. Returns undefined without it. `local` is the zone of this machine, not of the node. */
export function zoneOf({ timeZone }: Pick<SelectionFlags, 'timeZone'>): TimeZone | undefined {
  const text = timeZone?.trim()
  if (text === undefined) return undefined
  if (text.toLowerCase() === 'local') return requireLocalZone()
  try {
    return parseTimeZone(text)
  } catch (error) {
    throw error instanceof BrokerError ? usageError(`${error.message}, or local`) : error
  }
}

function requireLocalZone(): TimeZone {
  const zone = localZone()
  if (zone !== null) return zone
  const subject = process.env.TZ ? `TZ=${process.env.TZ}` : "This machine's time zone"
  throw usageError(`${subject} has no IANA name: give --time-zone one, such as Europe/Berlin, or an offset`)
}

/**
 * Runs `work`, and replaces the error by which a node of an earlier release refuses a route or a parameter.
 * @param options the options that need this release, or null if none was given
 */
export async function needingRelease<Result>(options: string | null, work: () => Promise<Result>): Promise<Result> {
  try {
    return await work()
  } catch (error) {
    const lacking = error instanceof CommandError && options !== null ? lackingIn(error.message, options) : null
    if (lacking === null) throw error
    const advice = 'upgrade it, or select an upgraded node with --api'
    throw new CommandError(EXIT.failed, `The node runs an earlier release, which lacks ${lacking}: ${advice}`)
  }
}

function lackingIn(refusal: string, options: string): string | null {
  if (/unknown field "(steps|convert)"/.test(refusal)) return '--steps and --convert'
  if (refusal.includes('months and years are not supported')) return 'intervals of months and years'
  return /^Unknown path |unknown field "timeZone"/.test(refusal) ? options : null
}
