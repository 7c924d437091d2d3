/** Discovers a topic's numeric fields in its live and stored messages. */
import { useMemo, useRef } from 'preact/hooks'
import { call, type Resource, useLoad } from '../../../api/index.ts'
import type { Stream } from '../../stream/common.tsx'
import { loadNewest } from '../../stream/messages.tsx'
import type { TimeRange } from '../../stream/range.ts'
import type { Message } from '../message.ts'
import { findFields } from './fields.ts'

const KNOWN_MAX = 500
const SAMPLE_SIZE = 25
const SAMPLE_EVERY_MS = 60_000

/** Loads a topic's newest stored messages in a range, followed by its oldest ones. */
export function useStoredSample(
  stream: Stream | undefined,
  topic: string,
  bounds: TimeRange['bounds'] | null,
): Resource<Message[]> {
  const load = async (signal: AbortSignal) => {
    const params = { tenant: stream!.tenant, name: stream!.name }
    const query = { filter: topic, ...bounds, order: 'oldest', limit: SAMPLE_SIZE } as const
    const pages = await Promise.all([
      loadNewest({ stream: stream!, filter: topic, bounds: bounds! }, SAMPLE_SIZE, null, signal),
      call('GET /tenants/{tenant}/streams/{name}/messages', { params, query }, signal),
    ])
    return pages.flatMap(({ messages }) => messages)
  }
  const key = stream && bounds ? JSON.stringify([stream.id, topic, bounds]) : null
  return useLoad(key, load, { everyMs: SAMPLE_EVERY_MS })
}

/** Returns the fields as {@link findFields} does. A field stays known, and keeps its place, once it has been seen. */
export function useKnownFields(...sources: (readonly Message[] | undefined)[]): ReadonlySet<string> {
  const { known, seen } = useRef({ known: new Set<string>(), seen: new WeakSet<Message>() }).current
  return useMemo(() => {
    for (const message of sources.flatMap((messages) => messages ?? [])) {
      if (seen.has(message)) continue
      seen.add(message)
      for (const name of findFields(message.payload ?? '')) if (known.size < KNOWN_MAX) known.add(name)
    }
    return known
  }, sources)
}
