/** Reads server-sent events with fetch, because EventSource cannot send an Authorization header. */

import { useEffect, useRef, useState } from 'preact/hooks'
import { type Input, type Operation, parseEvent, type StreamEvent } from '../../api-client/client.ts'
import { ApiError, send } from './client.ts'

const RECONNECT_MS = 2000
/** A node sends a heartbeat every 15 s, so a longer silence means that the connection is lost. */
const SILENCE_MS_MAX = 40_000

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

/** Reads a query that is answered with events. Rejects with an ApiError unless the event `end` completes it. */
export async function readStream<Name extends Operation>(
  name: Name,
  input: Input<Name>,
  signal: AbortSignal,
  onEvent: (event: StreamEvent<Name>) => void,
): Promise<void> {
  const silence = new AbortController()
  let timer: ReturnType<typeof setTimeout> | undefined
  const watch = () => {
    clearTimeout(timer)
    timer = setTimeout(() => silence.abort(), SILENCE_MS_MAX)
  }
  let isComplete = false
  const receive = (events: unknown[]) => {
    for (const each of events as { event: string; data: { code: string; message: string } }[]) {
      if (each.event === 'error') throw new ApiError(each.data.code, 500, each.data.message)
      if (each.event === 'end') isComplete = true
      onEvent(each as StreamEvent<Name>)
    }
  }
  try {
    watch()
    await readEvents(await send(name, input, AbortSignal.any([signal, silence.signal])), receive, watch)
  } catch (cause) {
    if (cause instanceof ApiError) throw cause
  } finally {
    clearTimeout(timer)
  }
  signal.throwIfAborted()
  if (!isComplete) throw new ApiError('UNREACHABLE', 0, 'The response was cut off. Check the connection to the node.')
}

async function readEvents(
  response: Response,
  onEvents: (events: unknown[]) => void,
  onRead?: () => void,
): Promise<void> {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ''
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    onRead?.()
    const blocks = (rest + chunk.value).split('\n\n')
    rest = blocks.pop()!
    const events = blocks.flatMap(parseEvent)
    if (events.length > 0) onEvents(events)
  }
}
