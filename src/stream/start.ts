/** Parses the start of a replay, and the topic filter `$stream/NAME[@START][;OPTION][/FILTER]` that contains it. */
import { type Clock, toWallMs } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import { findAmbiguity, parseQuantity } from '../base/quantity.ts'
import type { StreamStart } from './contract.ts'

export const STREAM_PREFIX = '$stream/'

/** The option that puts the subscription's first two levels before each delivered topic. */
export const PREFIX_OPTION = 'prefix'

/** The parts of `$stream/NAME[@START][;OPTION][/FILTER]`. They are not validated. */
export interface StreamFilter {
  name: string
  start: string | null
  options: string[]
  filter: string | null
}

type TimeSource = Pick<Clock, 'now' | 'toWallMs'>

const ISO_TIME =
  /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(?::(\d\d)(?:\.(\d{1,9}))?)?(?:Z|([+-])([01]\d|2[0-3])(?::?([0-5]\d))?)?)?$/i
const TIME_FORMS = 'a duration such as -15m, or an ISO date or time such as 2026-12-01T08:00:00Z'
/** Maximum characters of the input that an error message repeats. */
const QUOTED_MAX = 64

/** Returns null if the topic filter does not begin with `$stream/`. */
export function parseStreamFilter(subscription: string): StreamFilter | null {
  if (!subscription.startsWith(STREAM_PREFIX)) return null
  const slash = subscription.indexOf('/', STREAM_PREFIX.length)
  const [head = '', ...options] = subscription.slice(STREAM_PREFIX.length, slash < 0 ? undefined : slash).split(';')
  const at = head.indexOf('@')
  const start = at < 0 ? null : head.slice(at + 1)
  return {
    name: at < 0 ? head : head.slice(0, at),
    // `NAME@;prefix` has no start, like `NAME;prefix`.
    start: start === '' && options.length > 0 ? null : start,
    options,
    filter: slash < 0 ? null : subscription.slice(slash + 1),
  }
}

/** Returns the text that precedes the topic of each record that a stream subscription delivers. It may be empty. */
export function topicPrefixOf(subscription: string): string {
  if (!parseStreamFilter(subscription)?.options.includes(PREFIX_OPTION)) return ''
  return `${subscription.split('/', 2).join('/')}/`
}

/** Parses `earliest`, `latest` or a time as in {@link parseStreamTime}. Throws INVALID_ARGUMENT. */
export function parseStreamStart(text: string, clock: TimeSource): StreamStart {
  if (text === 'earliest' || text === 'latest') return text
  return { timeMs: parseTime(text, clock, 'start', `earliest, latest, ${TIME_FORMS}`) }
}

/** Parses the user property `stream-offset`: a start, or Unix time in microseconds. Throws INVALID_ARGUMENT. */
export function parseStreamOffset(text: string, clock: TimeSource): StreamStart {
  if (text === 'earliest' || text === 'latest') return text
  if (/^\d{1,18}$/.test(text)) return { timeMs: toClusterMs(clock, Math.ceil(Number(text) / 1_000)) }
  return { timeMs: parseTime(text, clock, 'stream-offset', `earliest, latest, Unix microseconds, ${TIME_FORMS}`) }
}

/**
 * Converts a duration back from now, such as `-15m`, or an ISO date or time to cluster time, which records have. A time
 * without a zone is UTC. Throws INVALID_ARGUMENT.
 * @param what names the value in the error message
 */
export function parseStreamTime(text: string, clock: TimeSource, what = 'time'): number {
  return parseTime(text, clock, what, TIME_FORMS)
}

function parseTime(text: string, clock: TimeSource, what: string, forms: string): number {
  const invalid = (advice: string) =>
    new BrokerError('INVALID_ARGUMENT', `Invalid ${what} "${text.slice(0, QUOTED_MAX)}": ${advice}`)
  if (/^-\d.*[a-z]$/i.test(text)) {
    const ambiguity = findAmbiguity(text.slice(1), 'ms')
    if (ambiguity !== null) throw invalid(ambiguity)
    const agoMs = parseQuantity(text.slice(1), 'ms')
    if (agoMs !== undefined) return Math.max(0, Math.floor(clock.now() - agoMs))
  }
  const wallMs = parseIsoMs(text)
  if (wallMs === null) throw invalid(`use ${forms}`)
  return toClusterMs(clock, wallMs)
}

function parseIsoMs(text: string): number | null {
  const match = ISO_TIME.exec(text)
  if (match === null) return null
  const [, date, time = '00:00', seconds = '00', fraction = '', sign, hours = '0', minutes = '0'] = match
  const utc = `${date}T${time}:${seconds}.${fraction.padEnd(3, '0').slice(0, 3)}Z`
  const ms = Date.parse(utc)
  // Date.parse moves a day that does not exist, such as 30 February, into the next month.
  if (Number.isNaN(ms) || new Date(ms).toISOString() !== utc) return null
  return ms - (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000
}

/** Inverts `toWallMs`. The second step applies the offset that the clocks had at that time, instead of today's. */
function toClusterMs(clock: TimeSource, wallMs: number): number {
  const offsetAt = (timeMs: number) => toWallMs(clock, timeMs) - timeMs
  return Math.max(0, Math.round(wallMs - offsetAt(wallMs - offsetAt(clock.now()))))
}
