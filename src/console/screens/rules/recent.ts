/** Finds a recent message to test a rule with. */
import { useEffect, useState } from 'preact/hooks'
import { call, type Result, useLoad, useStream, useTenant } from '../../api/index.ts'
import { filterProblem } from '../../name-problems.ts'
import { records } from '../stream/common.tsx'
import { loadNewest } from '../stream/messages.tsx'
import type { Message } from '../topics/message.ts'

const TYPING_DELAY_MS = 400
const RETAINED_MAX = 20

type Sample = Result<'GET /tenants/{tenant}/messages/sample'>['sample']

export interface Recent {
  message: Message
  source: 'live' | 'retained' | 'stored'
}

interface Search {
  /** The newest matching message that is known. */
  newest: Recent | null
  state: 'no-filter' | 'searching' | 'done'
  error: Error | null
}

/** Looks among the retained messages and in a stream once, and keeps watching the live traffic. */
export function useRecent(typed: string): Search {
  const tenant = useTenant()
  const [filter, setFilter] = useState(typed)
  useEffect(() => {
    const timer = setTimeout(() => setFilter(typed), TYPING_DELAY_MS)
    return () => clearTimeout(timer)
  }, [typed])
  const isValid = filter !== '' && filterProblem(filter) === null
  const past = useLoad(isValid ? filter : null, (signal) => loadPast(tenant, filter, signal), { everyMs: null })
  const [live, setLive] = useState<(Recent & { filter: string }) | null>(null)
  const input = isValid ? { params: { tenant }, query: { filter } } : null
  const status = useStream('GET /tenants/{tenant}/messages/sample', input, (events) => {
    const messages = events.flatMap(({ event, data }) => (event === 'sample' ? (data as Sample).messages : []))
    const message = messages.findLast(hasContent)
    if (message !== undefined) setLive({ message, source: 'live', filter })
  })
  const newest = live?.filter === filter ? live : (past.data ?? null)
  const isSearching = past.data === undefined && past.error === null
  return {
    newest,
    state: !isValid ? 'no-filter' : isSearching ? 'searching' : 'done',
    error: past.error ?? status.error,
  }
}

/** An empty retained message is a deletion, which says nothing about the topic's payloads. */
function hasContent({ retain, bytes }: Message): boolean {
  return !retain || bytes > 0
}

async function loadPast(tenant: string, filter: string, signal: AbortSignal): Promise<Recent | null> {
  const params = { tenant }
  const retained = async (): Promise<Recent[]> => {
    const query = { filter, payload: true, limit: RETAINED_MAX }
    const { messages } = await call('GET /tenants/{tenant}/retained', { params, query }, signal)
    return messages.map((message) => ({ message, source: 'retained' }))
  }
  const stored = async (): Promise<Recent[]> => {
    const { streams } = await call('GET /tenants/{tenant}/streams', { params }, signal)
    const stream = streams.find((each) => records(each, filter))
    if (stream === undefined) return []
    const { messages } = await loadNewest({ stream, filter, bounds: { from: null, to: null } }, 1, null, signal)
    return messages.filter(hasContent).map((message) => ({ message, source: 'stored' }))
  }
  const results = await Promise.allSettled([retained(), stored()])
  const found = results.flatMap((result) => (result.status === 'fulfilled' ? result.value : []))
  const failed = results.find((result) => result.status === 'rejected')
  if (found.length === 0 && failed !== undefined) throw failed.reason
  return found.sort((a, b) => b.message.time.localeCompare(a.message.time))[0] ?? null
}
