/** Measures the input that a connection holds before its caller is known. */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Duplex, Readable } from 'node:stream'
import type { RequestPipeline } from '../../base/net/http-pipelining.ts'

/** The memory of a parsed header or query parameter, besides its text. */
const FIELD_BYTES = 96
const LF = 0x0a

/**
 * Reports each chunk that a stream has received. Unlike a `data` listener, it also does so while the stream is paused.
 * Returns a function that stops reporting.
 */
export function onReceived(stream: Readable, listener: (chunk: Buffer) => void): () => void {
  const push = stream.push
  stream.push = (chunk: Buffer | null) => {
    const wantsMore = push.call(stream, chunk)
    if (chunk !== null && !stream.destroyed) listener(chunk)
    return wantsMore
  }
  return () => {
    stream.push = push
  }
}

/** Returns the memory of a request's parsed URL and headers. A query is held twice, as text and as its parameters. */
export function headBytesOf({ url = '', rawHeaders }: IncomingMessage): number {
  let bytes = 2 * url.length + (rawHeaders.length / 2) * FIELD_BYTES
  for (const text of rawHeaders) bytes += text.length
  for (let at = url.indexOf('&'); at >= 0; at = url.indexOf('&', at + 1)) bytes += FIELD_BYTES
  return bytes
}

/** Returns the memory in which the parser holds a chunk of a request's headers, until all have arrived. */
export function incompleteHeadBytes(chunk: Buffer): number {
  let bytes = chunk.length
  for (let at = chunk.indexOf(LF); at >= 0; at = chunk.indexOf(LF, at + 1)) bytes += FIELD_BYTES / 2
  return bytes
}

/**
 * Measures what an HTTP connection holds of requests that no caller is charged for: incomplete headers, a request that
 * has not authenticated, its unread response, and pipelined input.
 */
export class InputMeter {
  readonly #socket: Duplex
  readonly #pipeline: RequestPipeline
  readonly #report: (bytes: number) => void
  /** The latest request, until it has arrived and is answered. */
  #request: IncomingMessage | null = null
  #requestState: 'unauthenticated' | 'charged' | 'answered' = 'answered'
  #incompleteBytes = 0
  #headBytes = 0
  #responseBytes = 0
  #chunkBytes = 0

  /** @param report called with the total whenever it may have changed, and with 0 when the socket has closed */
  constructor(socket: Duplex, pipeline: RequestPipeline, report: (bytes: number) => void) {
    this.#socket = socket
    this.#pipeline = pipeline
    this.#report = report
    socket.on('data', (chunk: Buffer) => this.#onParsed(chunk))
    onReceived(socket, () => socket.readableLength > 0 && this.#update())
    socket.once('close', () => report(0))
  }

  began(request: IncomingMessage, response: ServerResponse): void {
    this.#request = request
    this.#requestState = 'unauthenticated'
    this.#incompleteBytes = 0
    this.#headBytes = headBytesOf(request)
    response.once('close', () => {
      this.#requestState = 'answered'
      this.#responseBytes = 0
      this.#update()
    })
    this.#update()
  }

  /** Stops counting the current request, because its caller is now charged for it. */
  handOver(): void {
    if (this.#requestState === 'unauthenticated') this.#requestState = 'charged'
    this.#update()
  }

  /** Counts the response to a request that has not authenticated. */
  responds(bytes: number): void {
    if (this.#requestState === 'unauthenticated') this.#responseBytes = bytes
    this.#update()
  }

  #onParsed(chunk: Buffer): void {
    this.#chunkBytes = chunk.length
    if (this.#pipeline.isInHeaders) this.#incompleteBytes += incompleteHeadBytes(chunk)
    this.#update()
  }

  #update(): void {
    const socket = this.#socket
    if (socket.destroyed) return
    if (this.#requestState === 'answered' && this.#request?.complete) this.#request = null
    const request = this.#requestState === 'charged' ? null : this.#request
    // Pipelined input is a view that keeps its whole chunk in memory.
    const pipelined = this.#pipeline.hasInput ? Math.max(this.#chunkBytes, socket.readableLength) : 0
    const parsed = request === null ? 0 : this.#headBytes + request.readableLength + this.#responseBytes
    this.#report(this.#incompleteBytes + parsed + pipelined)
  }
}
