import type { ServerResponse } from 'node:http'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import { CallerMemory, type Charge } from '../rpc/access/caller-memory.ts'
import { FairPool, type Holder } from '../rpc/access/fair-pool.ts'

/** Sends server-sent events to one HTTP client. */
export interface EventSink<Events = Record<string, object>> {
  /**
   * Sends one event with `data` as JSON. Returns false if the event was dropped because the client is slow, or its
   * caller has no memory left. The next event that gets through is preceded by a `dropped` event with the `count`.
   */
  send<Event extends keyof Events & string>(event: Event, data: Events[Event]): boolean
  /** Resolves when the send buffer has drained or the client has disconnected. */
  waitForDrain(): Promise<void>
  /** Ends the server-sent event stream. */
  end(): void
}

/**
 * Starts producing the events of a server-sent event stream. Returns a cleanup function that is called once, when the
 * stream closes.
 */
type Begin = (sink: EventSink) => (() => void) | Promise<() => void>

/** Maximum number of server-sent event streams open on this node. */
const STREAMS_MAX = 256
/** Maximum bytes of server-sent events that are buffered for one slow HTTP client. */
const WAITING_BYTES_MAX = 1_048_576
/** The memory of a buffered event, besides its text. It waits as four writes, because it is an HTTP chunk. */
const EVENT_BYTES = 384
/**
 * The interval of heartbeats on an event stream. They keep it alive through proxies, which typically close idle
 * connections after 60 s.
 */
const HEARTBEAT_MS = 15_000
/** An event stream client that leaves this many heartbeats unread is considered dead and is disconnected. */
const UNREAD_HEARTBEATS_MAX = 4

const HEAD = {
  'content-type': 'text/event-stream',
  'cache-control': 'no-store',
  'x-content-type-options': 'nosniff',
  // Without this header, an nginx proxy holds server-sent events back until its buffer is full.
  'x-accel-buffering': 'no',
}

/**
 * Manages the node's server-sent event streams, as read by a browser's EventSource or `curl -N`.
 *
 * Source: HTML Living Standard, 9.2 Server-sent events.
 */
export class Streams implements MetricSource {
  readonly #open = new Set<Stream>()
  readonly #pool = new FairPool({
    capacity: STREAMS_MAX,
    reserve: STREAMS_MAX / 8,
    preemptible: true,
    refusal: `Cannot open an event stream: this node already has ${STREAMS_MAX} open or reserved; close one or use another node`,
  })
  readonly #heartbeats: BackgroundTask
  readonly #memory: CallerMemory
  #dropped = 0

  constructor(clock: Clock, memory = new CallerMemory()) {
    this.#memory = memory
    this.#heartbeats = new BackgroundTask(clock, () => {
      for (const stream of this.#open) stream.beat()
      return this.#open.size > 0 ? HEARTBEAT_MS : null
    })
  }

  /**
   * Opens a stream of server-sent events. Resolves once it is open or the client has disconnected, and rejects if
   * `begin` throws.
   */
  async serve(response: ServerResponse, holder: Holder, begin: Begin): Promise<void> {
    if (response.closed) return
    const charge = this.#memory.openBuffer(holder, () => stream.cut())
    const stream = new Stream(response, charge, () => this.#dropped++)
    const share = this.#pool.take(holder, 1, () => stream.cut())
    this.#heartbeats.wake(HEARTBEAT_MS)
    this.#open.add(stream)
    const remove = () => {
      share.release()
      charge.release()
      if (this.#open.delete(stream) && this.#open.size === 0) this.#heartbeats.cancel()
    }
    response.once('close', remove)
    try {
      await stream.begin(begin)
    } catch (error) {
      remove()
      throw error
    }
  }

  stop(): void {
    this.#heartbeats.cancel()
    this.endAll()
  }

  /** Ends all server-sent event streams gracefully. */
  endAll(): void {
    for (const stream of this.#open) stream.end()
  }

  collect(sink: MetricSink): void {
    sink.gauge('flockmq_api_streams', 'Open server-sent event streams.', this.#open.size)
    const help = 'Server-sent events dropped because the HTTP client read too slowly.'
    sink.counter('flockmq_api_stream_events_dropped_total', help, this.#dropped)
  }
}

class Stream implements EventSink {
  readonly #response: ServerResponse
  /** The events that the client has not read. */
  readonly #charge: Charge
  readonly #onDrop: () => void
  #dropped = 0
  #unread = 0

  constructor(response: ServerResponse, charge: Charge, onDrop: () => void) {
    this.#charge = charge
    this.#response = response
    this.#onDrop = onDrop
  }

  async begin(begin: Begin): Promise<void> {
    const response = this.#response
    let stop: () => void
    try {
      stop = await begin(this)
    } catch (error) {
      // The status line is already sent, so the only way to signal the error is to close the connection.
      if (response.headersSent) response.destroy()
      throw error
    }
    if (response.closed) return stop()
    response.once('close', stop)
    this.#open()
  }

  send(event: string, data: object): boolean {
    const response = this.#response
    if (response.closed || response.writableEnded) return false
    const text = response.writableLength > WAITING_BYTES_MAX ? null : format(event, data)
    const bytes = EVENT_BYTES + Buffer.byteLength(text ?? '')
    if (text === null || !this.#charge.tryAdd(bytes)) {
      this.#dropped++
      this.#onDrop()
      return false
    }
    this.#open()
    if (this.#dropped > 0) response.write(format('dropped', { count: this.#dropped }))
    this.#dropped = 0
    response.write(text, () => this.#charge.add(-bytes))
    return true
  }

  async waitForDrain(): Promise<void> {
    const response = this.#response
    if (!response.writableNeedDrain || response.destroyed) return
    await new Promise<void>((resolve) => {
      const done = () => {
        response.off('drain', done).off('close', done)
        resolve()
      }
      response.once('drain', done).once('close', done)
    })
  }

  end(): void {
    this.#open()
    this.#response.end()
  }

  /** Closes the connection immediately, without flushing. */
  cut(): void {
    this.#response.destroy()
  }

  /**
   * Sends an SSE comment, which clients ignore. It keeps the connection alive and detects a client that has stopped
   * reading.
   */
  beat(): void {
    const { headersSent, writableEnded } = this.#response
    if (!headersSent || writableEnded) return
    if (this.#unread >= UNREAD_HEARTBEATS_MAX) return this.cut()
    this.#unread++
    this.#response.write(':\n\n', () => {
      this.#unread = 0
    })
  }

  #open(): void {
    if (this.#response.headersSent) return
    this.#response.writeHead(200, HEAD)
    this.#response.flushHeaders()
  }
}

function format(event: string, data: object): string {
  return `event: ${event}\ndata: ${JSON.stringify(data)}\n\n`
}
