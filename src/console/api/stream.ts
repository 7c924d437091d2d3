/** Reads server-sent events with fetch, because EventSource cannot send an Authorization header. */

import { useEffect, useRef, useState } from 'preact/hooks'
import { type Input, type Operation, parseEvent, type StreamEvent } from '../../api-client/client.ts'
import { ApiError, send } from './client.ts'

const RECONNECT_MS = 2000

export interface StreamStatus {
  /**
   * The connection state of the event stream. `ended` is final: the server closed the stream or rejected the request,
   * and no reconnect follows.
   */
  state: 'idle' | 'connecting' | 'open' | 'reconnecting' | 'ended'
  error: ApiError | null
}

/**
 * A UI hook that keeps a stream of server-sent events open, and reconnects after a failure. Pass null as `input` to
 * close the stream. `onEvents` is called once per network read, with all of its events. If `finite` is set, a stream
 * that the server ends is not reopened.
 */
export function useStream<Name extends Operation>(
  name: Name,
  input: Input<Name> | null,
  onEvents: (events: StreamEvent<Name>[]) => void,
  { finite = false }: { finite?: boolean } = {},
): StreamStatus {
  const [status, setStatus] = useState<StreamStatus>({ state: 'idle', error: null })
  const listener = useRef(onEvents)
  listener.current = onEvents

  useEffect(() => {
    setStatus({ state: input === null ? 'idle' : 'connecting', error: null })
    if (input === null) return
    const controller = new AbortController()
    const { signal } = controller
    let timer: ReturnType<typeof setTimeout> | undefined
    const connect = async () => {
      let error: ApiError | null = null
      try {
        const response = await send(name, input, signal)
        setStatus({ state: 'open', error: null })
        await readEvents(response, (events) => listener.current(events as StreamEvent<Name>[]))
      } catch (cause) {
        error = cause instanceof ApiError ? cause : new ApiError('UNREACHABLE', 0, 'The stream was interrupted.')
      }
      if (signal.aborted) return
      const isFinal = error === null ? finite : error.status >= 400 && error.status < 500
      setStatus({ state: isFinal ? 'ended' : 'reconnecting', error })
      if (!isFinal) timer = setTimeout(connect, RECONNECT_MS)
    }
    void connect()
    return () => {
      clearTimeout(timer)
      controller.abort()
    }
  }, [name, JSON.stringify(input)])

  return status
}

async function readEvents(response: Response, onEvents: (events: unknown[]) => void): Promise<void> {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ''
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const blocks = (rest + chunk.value).split('\n\n')
    rest = blocks.pop()!
    const events = blocks.flatMap(parseEvent)
    if (events.length > 0) onEvents(events)
  }
}
