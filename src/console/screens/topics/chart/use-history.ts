/** Finds the stream that records a topic, and the time range to show from it. */
import { useRef } from 'preact/hooks'
import { can, type Resource, usePoll, useTenant } from '../../../api/index.ts'
import { useRoute } from '../../../router.ts'
import { records, type Stream } from '../../stream/common.tsx'
import { type Preset, parseRange, type TimeRange } from '../../stream/range.ts'
import type { Message } from '../message.ts'
import { defaultRange } from './link.ts'
import { useStoredSample } from './use-fields.ts'

const STREAMS_EVERY_MS = 10_000

export interface History {
  /** The streams that record the topic, or a part of the subtree of a branch. */
  streams: Stream[]
  stream: Stream | undefined
  range: TimeRange
  /** The topic's newest stored messages of all time, newest first, and then its oldest ones. */
  sample: Message[] | undefined
  /** The request that must succeed before anything can be shown, or null if all have. */
  awaited: Resource<unknown> | null
}

export function useHistory(topic: string, isBranch: boolean): History {
  const { query } = useRoute()
  const list = usePoll(
    'GET /tenants/{tenant}/streams',
    { params: { tenant: useTenant() } },
    { everyMs: STREAMS_EVERY_MS },
  )
  const all = list.data?.streams ?? []
  // A stream whose filters were changed can still have messages of the topic, so the link's stream always counts.
  const streams = all.filter((each) => each.name === query.stream || records(each, isBranch ? `${topic}/#` : topic))
  const stream = useKnownAge(
    streams.find(({ name }) => name === query.stream) ?? streams.find((each) => records(each, topic)) ?? streams[0],
  )
  const readable = can('GET /tenants/{tenant}/streams/{name}/messages') ? stream : undefined
  const sample = useStoredSample(readable, topic, { from: null, to: null })

  // The default is chosen once, so that the range does not change while the user looks at it.
  const fallback = useRef<Preset | 'all' | null>(null)
  if (stream && sample.data) {
    const ageOf = (time: string | null | undefined) => (time ? Date.now() - Date.parse(time) : 0)
    fallback.current ??= defaultRange(ageOf(stream.oldestAt), ageOf(sample.data[0]?.time))
  }
  if (sample.error) fallback.current ??= '24h'
  const range = parseRange(query, fallback.current ?? '24h')
  if (list.data && query.stream !== undefined && query.stream !== stream?.name) {
    range.ignored.push(`There is no stream “${query.stream.slice(0, 64)}”.`)
  }
  // The sample decides only the defaults, so the chart does not wait for one that has failed, or if the link names them.
  const needsSample = readable !== undefined && !sample.data && !sample.error && !(query.fields && query.range)
  const awaited = list.data === undefined ? list : needsSample ? sample : null
  return { streams, stream, range, sample: sample.data, awaited }
}

/**
 * A stream whose partitions could not be read is listed without `oldestAt`, as an empty one is. It then keeps its last
 * known age, or gets that of its retention.
 */
function useKnownAge(stream: Stream | undefined): Stream | undefined {
  const known = useRef<Stream | undefined>(undefined)
  if (stream?.error === undefined) known.current = stream
  else if (known.current?.id === stream.id) known.current = { ...stream, oldestAt: known.current.oldestAt }
  else known.current = { ...stream, oldestAt: new Date(Math.max(0, Date.now() - stream.retentionMs)).toISOString() }
  return known.current
}
