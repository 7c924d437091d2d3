/** Loads a chart's rows from a stream, and keeps them current by querying the tail often and the whole range rarely. */
import { useRef, useState } from 'preact/hooks'
import { type Resource, readStream, useLoad } from '../../../api/index.ts'
import type { Stream } from '../../stream/common.tsx'
import { presetMs, type TimeRange } from '../../stream/range.ts'
import { chooseInterval } from './intervals.ts'
import { type Row, SETTLE_MS, type Snapshot, tailStart, withTail } from './snapshot.ts'

const TAIL_EVERY_MS = 2000
/** After a slow query of the tail, the next one waits this many times as long, which bounds a chart's load on the node. */
const REST_FACTOR = 4
const REST_MS_MAX = 30_000
/** The whole range is read again, because a purge, the retention or a restore can change any part of it. */
const RELOAD_MS_MIN = 60_000
/** A reload waits at least this many times as long as the last one took. */
const RELOAD_FACTOR = 50
const LENGTH_MS_MIN = 10_000

export interface Progress {
  fraction: number
  messages: number
}

interface Source extends Pick<Snapshot, 'topics' | 'fields' | 'steps'> {
  stream: Stream
  range: TimeRange
  width: number
}

interface Stored extends Pick<Resource<Snapshot>, 'data' | 'error' | 'refresh'> {
  /** Set until the rows for the current source have arrived. Meanwhile `data` is that of the previous one. */
  progress: Progress | null
  isLive: boolean
}

interface Loaded {
  key: string
  snapshot: Snapshot
  /** Times of the browser's clock. */
  loadedAt: number
  restUntil: number
  reloadAt: number
}

/** With a null source, nothing is loaded. */
export function useStored(source: Source | null): Stored {
  const plan = source && planOf(source)
  const endMs = plan?.to ? Date.parse(plan.to) : Number.POSITIVE_INFINITY
  const loaded = useRef<Loaded | null>(null)
  const [reported, report] = useState<Progress & { key?: string }>({ fraction: 0, messages: 0 })
  const load = async (signal: AbortSignal): Promise<Loaded> => {
    const { key, from, to, interval, lengthMs } = plan!
    const { topics, fields, steps } = source!
    const startedAt = Date.now()
    const old = loaded.current?.key === key ? loaded.current : null
    // After an absence that is longer than the range, the tail would be longer than the range too.
    if (
      old === null ||
      startedAt >= old.reloadAt ||
      startedAt - old.loadedAt > (lengthMs ?? Number.POSITIVE_INFINITY)
    ) {
      const result = await queryRows(source!, { from, to, every: interval.every }, signal, (now) =>
        report({ ...now, key }),
      )
      loaded.current = {
        key,
        snapshot: { ...result, countedFromMs: result.fromMs, topics, fields, steps, interval },
        loadedAt: startedAt,
        restUntil: 0,
        reloadAt: Date.now() + Math.max(RELOAD_FACTOR * (Date.now() - startedAt), RELOAD_MS_MIN),
      }
      return loaded.current
    }
    if (startedAt < old.restUntil || old.loadedAt > endMs + SETTLE_MS) return old
    // A range that ends in the future has its tail at the time of the last query.
    const tailFrom = new Date(
      tailStart(old.snapshot, to === null ? old.snapshot.toMs : Math.min(old.snapshot.toMs, old.loadedAt)),
    ).toISOString()
    const tail = await queryRows(source!, { from: tailFrom, to, every: interval.every }, signal)
    const restUntil = Date.now() + Math.min(REST_FACTOR * (Date.now() - startedAt), REST_MS_MAX)
    loaded.current = { ...old, snapshot: withTail(old.snapshot, tail, lengthMs), loadedAt: startedAt, restUntil }
    return loaded.current
  }
  const { data, error, refresh } = useLoad(plan?.key ?? null, load, { everyMs: TAIL_EVERY_MS, keep: true })
  const isPending = plan !== null && error === null && data?.key !== plan.key
  const progress = reported.key === plan?.key ? reported : { fraction: 0, messages: 0 }
  return { data: data?.snapshot, error, refresh, progress: isPending ? progress : null, isLive: endMs > Date.now() }
}

function planOf({ stream, topics, fields, steps, range, width }: Source) {
  const { bounds, zone } = range
  const lengthMs = presetMs(range)
  const endMs = bounds.to === null ? Date.now() : Date.parse(bounds.to)
  // A range without a start begins with the stream's oldest message. An empty stream gets the last minute.
  const oldestMs = Math.min(stream.oldestAt ? Date.parse(stream.oldestAt) : endMs - 60_000, endMs - LENGTH_MS_MIN)
  const from = bounds.from ?? (stream.oldestAt || bounds.to ? new Date(oldestMs).toISOString() : '-1m')
  const interval = chooseInterval(lengthMs ?? endMs - (bounds.from ? Date.parse(bounds.from) : oldestMs), width)
  const key = JSON.stringify([stream.tenant, stream.id, topics, fields, steps, bounds, zone, interval.ms])
  return { key, from, to: bounds.to, interval, lengthMs }
}

async function queryRows(
  { stream: { tenant, name }, topics, fields, steps, range }: Source,
  times: { from: string; to: string | null; every: string },
  signal: AbortSignal,
  onProgress?: (progress: Progress) => void,
): Promise<Pick<Snapshot, 'fromMs' | 'toMs' | 'rows' | 'gap'>> {
  const query = { ...times, topic: topics, fields: fields.join(','), steps, convert: true, timeZone: range.zone }
  const result = { fromMs: 0, toMs: 0, rows: [] as Row[] }
  await readStream(
    'GET /tenants/{tenant}/streams/{name}/fields',
    { params: { tenant, name }, query },
    signal,
    ({ event, data }) => {
      if (event === 'start') Object.assign(result, { fromMs: Date.parse(data.from!), toMs: Date.parse(data.to) })
      if (event === 'gap') Object.assign(result, { gap: data.cause })
      if (event === 'progress') onProgress?.(data)
      if (event !== 'rows') return
      for (const row of data.rows) if ('fields' in row) result.rows.push({ ...row, timeMs: Date.parse(row.time) })
    },
  )
  return result
}
