/** The rows that a chart shows, and how they continue live without counting a message twice. */
import { HeldValue } from '../../../../stream/fields/held-value.ts'
import type { Result } from '../../../api/index.ts'
import { readerOf } from './fields.ts'
import type { Interval, Span } from './intervals.ts'

type FieldEvents = Result<'GET /tenants/{tenant}/streams/{name}/fields'>

export type Statistics = Extract<FieldEvents['rows']['rows'][number], { fields: unknown }>['fields'][number]

/** One topic in one interval, which begins at `timeMs`. */
export interface Row {
  timeMs: number
  topic: string
  messages: number
  fields: readonly Statistics[]
}

/** The complete result for a span of time. The rows are ordered by time. */
export interface Snapshot extends Span {
  /** The rows count every message from this time on. It is before `fromMs` once the range has slid into an interval. */
  countedFromMs: number
  topics: readonly string[]
  fields: readonly string[]
  interval: Interval
  /** Set if each value holds until the next, and means are weighted by time. */
  steps: boolean
  rows: readonly Row[]
  /** Why the node left messages out, if it did. */
  gap?: FieldEvents['gap']['cause']
}

export const NO_VALUES: Statistics = { count: 0, min: null, mean: null, max: null, last: null, missing: 0, invalid: 0 }

/** A message can become readable after its time, as during a change of leader. This much of the end is therefore always read again. */
export const SETTLE_MS = 30_000

/**
 * Returns the time from which a snapshot must be queried again. It never splits an interval that has rows. Only the node
 * aligns intervals, so the result is the start of a known row, or a time whose interval had no message.
 * @param queriedMs the time of the last query, or the end of the range if that is earlier
 */
export function tailStart({ countedFromMs, interval, rows }: Snapshot, queriedMs: number): number {
  const settledMs = queriedMs - SETTLE_MS
  const lastMs = rows.findLast(({ timeMs }) => timeMs <= settledMs)?.timeMs ?? Number.NEGATIVE_INFINITY
  // A change of the zone's offset can make an interval up to twice as long.
  return Math.max(countedFromMs, settledMs - lastMs < 2 * interval.ms ? lastMs : settledMs)
}

/**
 * Replaces the end of a snapshot with the result of a query from {@link tailStart}. If the range has a fixed length,
 * `lengthMs`, the intervals that have left it are dropped.
 */
export function withTail(old: Snapshot, tail: Span & Pick<Snapshot, 'rows'>, lengthMs: number | null): Snapshot {
  // The first interval can begin before the snapshot does, so a tail that covers everything also replaces that row.
  const kept = tail.fromMs <= old.countedFromMs ? [] : old.rows.filter(({ timeMs }) => timeMs < tail.fromMs)
  const fromMs = lengthMs === null ? old.fromMs : Math.max(old.fromMs, tail.toMs - lengthMs)
  const all = [...kept, ...tail.rows]
  const rows = lengthMs === null ? all : all.filter(({ timeMs }) => timeMs + old.interval.ms > fromMs)
  const countedFromMs = Math.max(old.countedFromMs, Math.min(rows[0]?.timeMs ?? fromMs, fromMs))
  return { ...old, fromMs, countedFromMs, toMs: tail.toMs, rows }
}

export function messagesIn({ rows }: Snapshot): number {
  return rows.reduce((total, { messages }) => total + messages, 0)
}

/** Returns the statistics of two sets of messages together. `b` is the later one. */
export function combine(a: Statistics, b: Statistics): Statistics {
  const counts = { count: a.count + b.count, missing: a.missing + b.missing, invalid: a.invalid + b.invalid }
  if (a.mean === null || b.mean === null) return { ...(a.mean === null ? b : a), ...counts }
  const heldMs = (a.heldMs ?? 0) + (b.heldMs ?? 0)
  const share = heldMs > 0 ? b.heldMs! / heldMs : b.count / counts.count
  const mean = a.mean * (1 - share) + b.mean * share
  const both = { ...counts, min: Math.min(a.min!, b.min!), mean, max: Math.max(a.max!, b.max!), last: b.last }
  return b.heldMs === undefined ? both : { ...both, heldMs }
}

type LiveMessage = { time: string; topic: string; payload?: string }

/** Returns the numbers of each message, oldest first. */
function readingsOf(messages: readonly LiveMessage[], fields: readonly string[]) {
  const reader = readerOf(fields)
  const readings = messages.map(({ time, topic, payload = null }) => {
    reader.load(payload)
    return { atMs: Date.parse(time), topic, numbers: fields.map((_, at) => reader.number(at, true)) }
  })
  return readings.sort((a, b) => a.atMs - b.atMs)
}

/** Computes the rows of live messages in the browser, for a topic that no stream records. */
export function aggregate(messages: readonly LiveMessage[], fields: readonly string[], intervalMs: number): Row[] {
  const rows = new Map<number, Row>()
  for (const { atMs, topic, numbers } of readingsOf(messages, fields)) {
    const timeMs = Math.floor(atMs / intervalMs) * intervalMs
    const old = rows.get(timeMs)
    const next = numbers.map((value, at) => combine(old?.fields[at] ?? NO_VALUES, statisticsOf(value)))
    rows.set(timeMs, { timeMs, topic, messages: (old?.messages ?? 0) + 1, fields: next })
  }
  return [...rows.values()]
}

/** Like {@link aggregate}, with steps. Messages before the span give the values at its start. */
export function aggregateSteps(
  messages: readonly LiveMessage[],
  fields: readonly string[],
  intervalMs: number,
  { fromMs, toMs }: Span,
): Row[] {
  const readings = readingsOf(messages, fields)
  const values = fields.map(() => new HeldValue())
  const rows: Row[] = []
  let next = 0
  const readUntil = (endMs: number) => {
    const first = next
    for (; next < readings.length && readings[next]!.atMs < endMs; next++) {
      const { atMs, numbers } = readings[next]!
      for (const [at, value] of values.entries()) value.add(atMs, numbers[at] ?? null)
    }
    return { messages: next - first, fields: values.map((value) => value.take(endMs, next - first)) }
  }
  readUntil(fromMs)
  for (let timeMs = Math.floor(fromMs / intervalMs) * intervalMs; timeMs < toMs; timeMs += intervalMs) {
    const row = readUntil(Math.min(timeMs + intervalMs, toMs))
    if (row.messages > 0 || row.fields.some(({ heldMs }) => heldMs > 0))
      rows.push({ timeMs, topic: readings[0]!.topic, ...row })
  }
  return rows
}

function statisticsOf(value: number | null): Statistics {
  if (value === null) return { ...NO_VALUES, missing: 1 }
  if (Number.isNaN(value)) return { ...NO_VALUES, invalid: 1 }
  return { ...NO_VALUES, count: 1, min: value, mean: value, max: value, last: value }
}
