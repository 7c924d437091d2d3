/** The options with which `read` and `purge` select messages. */
import { BrokerError } from '../../../base/errors.ts'
import { parseTimeZone, type TimeZone } from '../../../base/time/time-zone.ts'
import { usageError } from '../../../command/exit.ts'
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
