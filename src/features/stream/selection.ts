import type { QueryOf } from '../../api/define-route.ts'
import { BrokerError } from '../../base/errors.ts'
import { type CivilMs, requireCivilSettled, toCluster } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { parseTimeZone, type TimeZone } from '../../base/time/time-zone.ts'
import { isShared, isValidTopicFilter } from '../../domain/topic.ts'
import type { StreamPurge } from '../../stream/contract.ts'
import { parseCivilTime, STREAM_PREFIX } from '../../stream/start.ts'
import { quote } from '../messages/dto.ts'
import type { SELECTION } from './schemas.ts'

/** Selects messages as the HTTP API does. `after` is the cursor, and may be empty. */
export interface Selection extends QueryOf<typeof SELECTION> {
  after?: string
}

export interface ParsedSelection {
  /** The filter, and the bounds in cluster time. */
  records: StreamPurge
  zone: TimeZone
  from: CivilMs | null
  to: CivilMs | null
}

/** Waits until civil time is known, and validates a selection. Rejects with INVALID_ARGUMENT or UNAVAILABLE. */
export async function parseSelection(selection: Selection, clock: Clock): Promise<ParsedSelection> {
  const { filter = '#', after } = selection
  if (!isValidTopicFilter(filter) || isShared(filter) || filter.startsWith(STREAM_PREFIX)) {
    const advice = 'give a topic, or a filter such as a/+/b or a/#, without $stream or $share'
    throw new BrokerError('INVALID_ARGUMENT', `Invalid filter ${quote(filter)}: ${advice}`)
  }
  const zone = parseTimeZone(selection.timeZone)
  await requireCivilSettled(clock)
  const from = selection.from === undefined ? null : parseCivilTime(selection.from, clock, '"from" time', zone)
  const to = selection.to === undefined ? null : parseCivilTime(selection.to, clock, '"to" time', zone)
  const fromMs = from === null ? null : toCluster(clock, from)
  const toMs = to === null ? null : toCluster(clock, to)
  // On later pages, a relative `from` may have moved past a fixed `to`.
  if (!after && fromMs !== null && toMs !== null && fromMs > toMs) {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `The "from" time ${selection.from} is after the "to" time ${selection.to}`,
    )
  }
  const records = { filter: filter === '#' ? null : filter, fromMs: fromMs && Math.min(fromMs, toMs ?? fromMs), toMs }
  return { records, zone, from, to }
}
