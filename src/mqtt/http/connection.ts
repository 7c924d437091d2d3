import { STATUS_CODES } from 'node:http'
import type { Logger } from '../../base/logging.ts'
import { FaultBoundary } from '../../base/net/fault-boundary.ts'
import { RequestPipeline } from '../../base/net/http-pipelining.ts'
import type { Clock } from '../../base/time/clock.ts'
import { PUBLISH_CALL_MS_MAX } from '../../domain/broadcast.ts'
import { NO_BYTES } from '../../domain/message.ts'
import { InputMeter } from '../../rpc/access/input-meter.ts'
import type { Transport } from '../listener/index.ts'
import { LINGER_MS_MAX } from '../listener/socket-transport.ts'
import type { Exchange } from './exchange.ts'
import { problemResponse, RequestRefused, type Response, SAFETY_HEADERS } from './responses.ts'
import { TransportStream } from './transport-stream.ts'

/**
 * Time from a response to the next request's last header. It exceeds the 60 s after which common proxies close an idle
 * connection, so that they never send a request on a closing one.
 */
const IDLE_MS = 75_000
/** Time from a request's headers until the client has taken its response, or a download has begun. */
const REQUEST_MS = 60_000
/** A larger response is a download. It is written in slices, so that no connection copies the whole payload. */
const SLICE_BYTES = 16 * 1024
/**
 * Maximum time without progress in a download. The socket can hide progress behind about 256 KiB of
 * buffers, which a modem at 1 KB/s empties in this time. The end of a download gets as long to leave those buffers.
 */
const STALL_MS = LINGER_MS_MAX
/** Maximum consecutive requests of a connection that has never logged in, or whose credentials are refused. */
const ANONYMOUS_REQUESTS_MAX = 4
/** The unread body of a refused request is skipped up to this size. A larger one closes the connection. */
const SKIPPED_BYTES_MAX = 65_536

/** What a connection needs from the server. */
export interface RequestHandler {
  /** True once a request of the connection has logged in. */
  readonly hasLoggedIn: boolean
  /** Never rejects. */
  respond(exchange: Exchange): Promise<Response>
  /** Called when the connection itself ends a request. `exchange` is null if its headers could not be read. */
  refused(refusal: RequestRefused, exchange: Exchange | null): void
  /** Called for each response that is sent. */
  responded(status: number): void
  closed(): void
}

/** Serves the requests of one connection one at a time, so that its messages keep their order, and enforces the deadlines. */
export class HttpConnection {
  readonly stream: TransportStream
  readonly #handler: RequestHandler
  readonly #boundary: FaultBoundary
  readonly #clock: Clock
  readonly #connectTimeoutMs: number
  readonly #pipeline: RequestPipeline
  #input: InputMeter | null = null
  #current: Exchange | null = null
  #anonymousRequests = 0
  #acceptsRequests = true
  #cancelDeadline: () => void = () => {}
  #onSent: () => void = () => {}

  /** @param parse attaches the HTTP parser to the stream */
  constructor(
    transport: Transport,
    handler: RequestHandler,
    { clock, log, connectTimeoutMs }: { clock: Clock; log: Logger; connectTimeoutMs: number },
    parse: (stream: TransportStream) => void,
  ) {
    this.#handler = handler
    this.#clock = clock
    this.#connectTimeoutMs = connectTimeoutMs
    this.#boundary = new FaultBoundary(log, {}, () => this.stream.destroy())
    // The parser reports progress in ticks, which run before microtasks.
    const flow = () => queueMicrotask(() => this.#boundary.run(() => this.#flow()))
    this.stream = new TransportStream(transport, flow)
    this.#boundary.cover(this.stream)
    parse(this.stream)
    this.#pipeline = new RequestPipeline(this.stream)
    this.stream.on('data', flow)
    this.stream.once('close', () => {
      this.#cancelDeadline()
      this.#onSent()
      handler.closed()
    })
    this.#awaitRequest()
  }

  /** Reports the bytes of input that no tenant is charged for. */
  meterInput(report: (bytes: number) => void): void {
    this.#input = new InputMeter(this.stream, this.#pipeline, report)
  }

  serve(exchange: Exchange): void {
    this.#input?.began(exchange.request, exchange.response)
    exchange.onCharged = () => this.#input?.handOver()
    if (!this.#acceptsRequests) return
    this.#boundary.cover(exchange.request)
    this.#boundary.cover(exchange.response)
    this.#serve(exchange).catch((error: unknown) => {
      this.#boundary.contain(error)
      exchange.release()
    })
  }

  /** Accepts no further request. Resolves when the one that has begun is answered. */
  async stop(): Promise<void> {
    this.#finish()
    if (this.#current !== null) await new Promise((resolve) => this.stream.once('close', resolve))
  }

  /** Closes the connection because of input that cannot be parsed, or that is late. A complete request is still served. */
  refuse(refusal: RequestRefused): void {
    const current = this.#current
    if (current?.request.complete || current?.response.headersSent) return this.#finish()
    if (!this.stream.writable) return
    this.#acceptsRequests = false
    this.#handler.refused(refusal, current)
    const { status, headers, body } = problemResponse(refusal)
    const fields = Object.entries({ 'Content-Length': body.length, Connection: 'close', ...SAFETY_HEADERS, ...headers })
    const lines = [`HTTP/1.1 ${status} ${STATUS_CODES[status]}`, ...fields.map((field) => field.join(': '))]
    this.stream.end(Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`), body]))
    this.#handler.responded(status)
  }

  #finish(): void {
    this.#acceptsRequests = false
    if (this.#current === null) this.stream.end()
  }

  async #serve(exchange: Exchange): Promise<void> {
    this.#current = exchange
    this.#setDeadline(REQUEST_MS, () => this.#onLate(exchange))
    const response = await this.#handler.respond(exchange)
    if (this.stream.writable) await this.#send(exchange, response)
    exchange.release()
    this.#current = null
    if (this.stream.destroyed) return
    if (!this.#acceptsRequests) this.stream.end()
    this.#awaitRequest()
    this.#flow()
  }

  /** Resolves when the transport has taken the response, or has closed. */
  async #send(exchange: Exchange, { status, headers, body }: Response): Promise<void> {
    const { request, response, declaredBytes } = exchange
    const isUnread = !request.complete && (declaredBytes ?? Number.POSITIVE_INFINITY) > SKIPPED_BYTES_MAX
    this.#anonymousRequests = this.#handler.hasLoggedIn && status !== 401 ? 0 : this.#anonymousRequests + 1
    const isAnonymous = this.#anonymousRequests >= ANONYMOUS_REQUESTS_MAX
    // After a 503, a new connection may reach a node that works.
    const isLast = isUnread || isAnonymous || status === 503 || !this.#acceptsRequests
    if (isLast) response.setHeader('Connection', 'close')
    else if (response.shouldKeepAlive) response.setHeader('Keep-Alive', `timeout=${Math.floor(this.#idleMs / 1000)}`)
    response.writeHead(status, { 'Content-Length': body.length, ...SAFETY_HEADERS, ...headers })
    this.#handler.responded(status)
    let rest = request.method === 'HEAD' || status === 304 ? NO_BYTES : body
    const isDownload = rest.length > SLICE_BYTES
    if (isDownload) this.stream.lingerMs = STALL_MS
    do {
      if (isDownload) this.#setDeadline(STALL_MS, () => this.#onStalled(exchange))
      const slice = rest.subarray(0, SLICE_BYTES)
      rest = this.stream.isDisconnected ? NO_BYTES : rest.subarray(SLICE_BYTES)
      await new Promise<void>((resolve) => {
        this.#onSent = resolve
        if (rest.length === 0) response.end(slice, resolve)
        else response.write(slice, () => resolve())
      })
    } while (rest.length > 0 && this.stream.writable)
  }

  /**
   * Pauses reads while a complete request is served. A client that has closed only its sending side then still gets
   * its response. A request whose client has disconnected is served if all of it has arrived.
   */
  #flow(): void {
    const { stream } = this
    const isServing = this.#current?.request.complete === true
    if (!stream.isDisconnected) stream.hold(isServing)
    else if (!isServing && (!this.#pipeline.hasInput || stream.writableEnded)) stream.destroy()
  }

  get #idleMs(): number {
    return this.#handler.hasLoggedIn ? IDLE_MS : this.#connectTimeoutMs
  }

  #awaitRequest(): void {
    this.#setDeadline(this.#idleMs, () => {
      // An idle client would take a 408 for the response to its next request.
      if (!this.#pipeline.isInHeaders) this.#finish()
      else this.refuse(new RequestRefused(408, `The headers did not end within ${Math.floor(this.#idleMs / 1000)} s`))
      this.#setDeadline(this.stream.lingerMs ?? this.#connectTimeoutMs, () => this.stream.destroy())
    })
  }

  #onStalled(exchange: Exchange): void {
    this.#handler.refused(new RequestRefused(408, `The download made no progress for ${STALL_MS / 1000} s`), exchange)
    this.stream.destroy()
  }

  #onLate({ request, response }: Exchange): void {
    if (request.complete && request.method === 'POST' && !response.headersSent)
      return this.#setDeadline(PUBLISH_CALL_MS_MAX - REQUEST_MS, () => this.stream.destroy())
    if (request.complete || response.headersSent) return void this.stream.destroy()
    this.refuse(new RequestRefused(408, `The body did not arrive within ${REQUEST_MS / 1000} s`))
    // A client that reads nothing would keep the response, and so the close, pending.
    this.#setDeadline(this.#connectTimeoutMs, () => this.stream.destroy())
  }

  #setDeadline(ms: number, expired: () => void): void {
    this.#cancelDeadline()
    this.#cancelDeadline = this.#clock.after(ms, () => this.#boundary.run(expired))
  }
}
