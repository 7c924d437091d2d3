import type { ServerResponse } from 'node:http'
import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import { whoHasMost } from '../base/fair-eviction.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'

/** Where the events of one reader go. */
export interface EventSink {
  /**
   * Tells one event, `data` as JSON. False: the reader is slow, and this one is dropped; how many were, it learns by an
   * event `dropped` with their `count`, before the next that it gets.
   */
  send(event: string, data: object): boolean
  /** Resolves once the reader has taken most of what it was told, or has left. */
  room(): Promise<void>
  /** There is nothing more to tell. */
  end(): void
}

/** Begins to tell events; what it returns is called once, when nobody reads them any more. */
type Begin = (sink: EventSink) => (() => void) | Promise<() => void>

/** Readers of this node. */
const STREAMS_MAX = 256
/** What waits in memory for one slow reader. */
const WAITING_BYTES_MAX = 1_048_576
/** Proxies end a connection without a word, mostly after 60 s. */
const HEARTBEAT_MS = 15_000
/** Of heartbeats that a reader has not taken: then it is gone, or as good as that. */
const UNREAD_HEARTBEATS_MAX = 4

const HEAD = {
  'content-type': 'text/event-stream',
  'cache-control': 'no-store',
  'x-content-type-options': 'nosniff',
  // nginx would keep events back until its buffer is full.
  'x-accel-buffering': 'no',
}

/**
 * Answers that go on: server-sent events, as browsers' EventSource and `curl -N` read them.
 *
 * Source: HTML Living Standard, 9.2 Server-sent events.
 */
export class Streams implements MetricSource {
  readonly #clock: Clock
  readonly #open = new Set<Stream>()
  #stopTimer: () => void = () => {}
  #dropped = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Resolves once events flow, or the reader has left; rejects as `begin` does while nothing was answered yet.
   * @param owner the tenant whose events they are: the one with most readers has one less when there are too many
   */
  async serve(response: ServerResponse, owner: string, begin: Begin): Promise<void> {
    if (this.#open.size >= STREAMS_MAX && !this.#makeRoom(owner)) {
      throw new BrokerError(
        'OVERLOADED',
        `Cannot open a stream: ${STREAMS_MAX} are open on this node; end one, or ask another node`,
      )
    }
    const stream = new Stream(response, owner, () => this.#dropped++)
    if (this.#open.size === 0) this.#beatLater()
    this.#open.add(stream)
    response.once('close', () => this.#forget(stream))
    try {
      await stream.begin(begin)
    } catch (error) {
      this.#forget(stream)
      throw error
    }
  }

  /** Ends all, in order. */
  stop(): void {
    this.#stopTimer()
    for (const stream of this.#open) stream.end()
  }

  collect(sink: MetricSink): void {
    sink.gauge('flockmq_api_streams', 'Readers of event streams.', this.#open.size)
    const help = 'Events that a slow reader of a stream did not get.'
    sink.counter('flockmq_api_stream_events_dropped_total', help, this.#dropped)
  }

  #makeRoom(owner: string): boolean {
    const open = [...this.#open]
    const most = whoHasMost(
      open.map((stream) => stream.owner),
      owner,
    )
    const latest = open.findLast((stream) => stream.owner === most)
    if (latest === undefined) return false
    this.#forget(latest)
    latest.cut()
    return true
  }

  #forget(stream: Stream): void {
    this.#open.delete(stream)
    if (this.#open.size === 0) this.#stopTimer()
  }

  #beatLater(): void {
    this.#stopTimer = this.#clock.after(HEARTBEAT_MS, () => {
      for (const stream of this.#open) stream.beat()
      this.#beatLater()
    })
  }
}

class Stream implements EventSink {
  readonly owner: string
  readonly #response: ServerResponse
  readonly #onDrop: () => void
  #dropped = 0
  #unread = 0

  constructor(response: ServerResponse, owner: string, onDrop: () => void) {
    this.owner = owner
    this.#response = response
    this.#onDrop = onDrop
  }

  async begin(begin: Begin): Promise<void> {
    const response = this.#response
    let stop: () => void
    try {
      stop = await begin(this)
    } catch (error) {
      // Too late for a status: the reader sees the end, and asks again.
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
    if (response.writableLength > WAITING_BYTES_MAX) {
      this.#dropped++
      this.#onDrop()
      return false
    }
    this.#open()
    if (this.#dropped > 0) response.write(format('dropped', { count: this.#dropped }))
    this.#dropped = 0
    response.write(format(event, data))
    return true
  }

  async room(): Promise<void> {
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

  /** Ends it whether or not anybody reads. */
  cut(): void {
    this.#response.destroy()
  }

  /** A comment, which readers skip: it keeps the connection, and shows whether anybody reads. */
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
