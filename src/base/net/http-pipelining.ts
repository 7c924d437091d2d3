/**
 * Bounds pipelined HTTP/1.1 requests on every port. `node:http` parses all that one read delivers, which can be
 * thousands of requests of several KiB each. Here its parser gets a request only after the previous one is answered.
 * The others wait as bytes, and then in the socket.
 */
import { type IncomingMessage, ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'

/** Above this many waiting bytes, reads pause. Below it they go on, so that a disconnect is noticed. */
const HELD_BYTES_MAX = 16 * 1024
const NO_BYTES: Buffer = Buffer.alloc(0)
const [LF, CR] = [0x0a, 0x0d]

const pipelines = new WeakMap<Duplex, RequestPipeline>()

/** Reports each request to its pipeline, including those that `node:http` answers itself, as for a missing Host. */
class ReportedResponse<Request extends IncomingMessage> extends ServerResponse<Request> {
  constructor(...parameters: [request: Request]) {
    super(...parameters)
    pipelineOf(this.req.socket)?.began(this)
  }
}

/** The options that a server needs for {@link RequestPipeline}. */
export const PIPELINE_OPTIONS = { ServerResponse: ReportedResponse }

export function pipelineOf(socket: Duplex): RequestPipeline | undefined {
  return pipelines.get(socket)
}

/** Passes the input of one connection to the HTTP parser, one request at a time. */
export class RequestPipeline {
  /** The number of consecutive requests that arrived before the previous one was answered. */
  pipelined = 0
  /** True while the parser has seen the start of a request, but not the end of its headers. */
  isInHeaders = false
  readonly #socket: Duplex
  readonly #parse: (bytes: Buffer) => void
  readonly #onData = (bytes: Buffer): void => this.#receive(bytes)
  #unanswered: IncomingMessage | null = null
  /** The request whose body is being parsed. It may already be answered. */
  #incomplete: IncomingMessage | null = null
  #held = NO_BYTES
  /** The unparsed bytes of a body with a Content-Length. */
  #bodyBytes = 0
  /** The line feeds since the last byte of text. The second ends the headers, or a chunked body. */
  #lineFeeds = 0

  /** @param socket one that the server has just taken, so that its only `data` listener is the parser */
  constructor(socket: Duplex) {
    this.#socket = socket
    this.#parse = socket.listeners('data')[0] as (bytes: Buffer) => void
    // Adding a listener also stops the parser from reading the socket's handle directly.
    socket.off('data', this.#parse).on('data', this.#onData)
    pipelines.set(socket, this)
  }

  /** True while input has arrived that the parser has not seen. */
  get hasInput(): boolean {
    return this.#held.length + this.#socket.readableLength > 0
  }

  /** Ends the pipeline after an upgrade to another protocol, and returns the input that belongs to that. */
  detach(): Buffer {
    this.#socket.off('data', this.#onData)
    pipelines.delete(this.#socket)
    return this.#takeHeld()
  }

  began(response: ServerResponse): void {
    // The previous request's length was misread, because `node:http` hides the headers beyond its limit.
    if (this.#unanswered !== null) return void this.#socket.destroy()
    const { headers } = response.req
    this.#unanswered = response.req
    this.#incomplete = response.req
    this.isInHeaders = false
    this.#bodyBytes = headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : 0
    // The next request waits for a turn of the event loop, so that one connection cannot keep the loop busy.
    response.once('close', () => setImmediate(() => this.#answered()))
  }

  #answered(): void {
    this.#unanswered = null
    this.pipelined = this.hasInput ? this.pipelined + 1 : 0
    const held = this.#takeHeld()
    if (this.#socket.readable) this.#socket.resume().unshift(held)
  }

  #receive(bytes: Buffer): void {
    const socket = this.#socket
    this.#held = this.#held.length === 0 ? bytes : Buffer.concat([this.#held, bytes])
    while (this.#held.length > 0 && socket.writable && this.#unanswered?.complete !== true) {
      const next = this.#next()
      this.isInHeaders ||= this.#incomplete === null && next.some((byte) => byte !== LF && byte !== CR)
      this.#parse(next)
      if (this.#incomplete?.complete) this.#incomplete = null
    }
    // A connection that is closing answers nothing more. An empty view would keep the whole read in memory.
    if (!socket.writable || this.#held.length === 0) this.#held = NO_BYTES
    else if (this.#held.length > HELD_BYTES_MAX) socket.pause().unshift(this.#takeHeld())
  }

  /** Takes the held bytes up to the next position at which a request or its headers can end. */
  #next(): Buffer {
    const held = this.#held
    let end = Math.min(this.#bodyBytes, held.length)
    if (end > 0) this.#bodyBytes -= end
    else {
      while (end < held.length) {
        const byte = held[end++]
        if (byte !== LF && byte !== CR) this.#lineFeeds = 0
        else if (byte === LF && ++this.#lineFeeds === 2) break
      }
    }
    this.#held = held.subarray(end)
    return held.subarray(0, end)
  }

  #takeHeld(): Buffer {
    const held = this.#held
    this.#held = NO_BYTES
    return held
  }
}
