import { useEffect, useRef, useState } from 'preact/hooks'
import type { Operation, Result } from '../../api-client/client.ts'
import { Store } from '../store.ts'
import { type ApiError, call, type InputArgument } from './client.ts'

const POLL_MS = 3000
/** Maximum delay before a failed request is retried. */
const RETRY_MS = 2000

/** Data that is loaded from the API. After a failed refresh it has both the old `data` and the `error`, unless the data no longer exists. */
export interface Resource<Data> {
  data: Data | undefined
  error: ApiError | null
  /** When `data` arrived, in milliseconds since 1970. */
  updatedAt: number | null
  refresh(): void
  /** Shows newer data, such as the response to a change, and discards the response to any request in flight. */
  replace(data: Data): void
}

interface PollOptions {
  /** Delay between a response and the next request (default: 3 s). With null, the data is loaded once. */
  everyMs?: number | null
  /** Keeps the old data while the first response for a new input is pending, so that a list does not flicker. */
  keep?: boolean
}

const refreshes = new Store(0)

/** Reloads all polled data on the page, as is needed after a change. */
export function refreshAll(): void {
  refreshes.set(refreshes.value + 1)
}

/** Calls an API operation repeatedly while the page is visible. Polling is suspended while the input is null. */
export function usePoll<Name extends Operation>(
  name: Name,
  ...[input, options]: InputArgument<Name, [options?: PollOptions], null>
): Resource<Result<Name>> {
  const request = call as (name: Operation, input: unknown, signal: AbortSignal) => Promise<Result<Name>>
  const key = input === null ? null : JSON.stringify([name, input])
  return useLoad(key, (signal) => request(name, input, signal), options)
}

/**
 * A hook that calls `load` repeatedly, with one call in flight at a time. Polling restarts when `key` changes, and is
 * suspended while `key` is null.
 */
export function useLoad<Data>(
  key: string | null,
  load: (signal: AbortSignal) => Promise<Data>,
  { everyMs = POLL_MS, keep = false }: PollOptions = {},
): Resource<Data> {
  const empty = { key, data: undefined, error: null, updatedAt: null }
  const [state, setState] = useState<Omit<Resource<Data>, 'refresh' | 'replace'> & { key: string | null }>(empty)
  const latest = useRef({ load, refresh: () => {} })
  latest.current.load = load

  useEffect(() => {
    if (key === null) return
    let pending: AbortController | null = null
    let timer: ReturnType<typeof setTimeout> | undefined
    let isDue = false
    const stop = () => {
      clearTimeout(timer)
      pending?.abort()
    }
    const poll = async () => {
      stop()
      isDue = false
      pending = new AbortController()
      const { signal } = pending
      let delayMs = everyMs
      try {
        const data = await latest.current.load(signal)
        if (signal.aborted) return
        setState({ key, data, error: null, updatedAt: Date.now() })
      } catch (cause) {
        if (signal.aborted) return
        const error = cause as ApiError
        setState((old) => ({ ...(old.key === key && error.status !== 404 ? old : empty), error }))
        if (error.status === 0 || error.status >= 500) delayMs = Math.min(everyMs ?? RETRY_MS, RETRY_MS)
      }
      if (delayMs === null) return
      timer = setTimeout(() => {
        isDue = true
        resume()
      }, delayMs)
    }
    const resume = () => {
      if (isDue && !document.hidden) void poll()
    }
    const refresh = () => void poll()
    latest.current.refresh = refresh
    const unsubscribe = everyMs === null ? null : refreshes.subscribe(refresh)
    document.addEventListener('visibilitychange', resume)
    refresh()
    return () => {
      stop()
      unsubscribe?.()
      latest.current.refresh = () => {}
      document.removeEventListener('visibilitychange', resume)
    }
  }, [key, everyMs])

  const { data, error, updatedAt } =
    state.key === key ? state : keep && key !== null ? { ...state, error: null } : empty
  const refresh = (): void => latest.current.refresh()
  const replace = (data: Data): void => {
    setState({ key, data, error: null, updatedAt: Date.now() })
    refresh()
  }
  return { data, error, updatedAt, refresh, replace }
}
