/** The memory that gRPC connections and calls are charged. */
import type { IncomingHttpHeaders } from 'node:http2'

/** A socket that has no HTTP/2 session yet. */
export const SOCKET_BYTES = 4 * 1024
/** An idle connection. Most of it is the state of nghttp2, outside the heap. */
export const CONNECTION_BYTES = 32 * 1024
const STREAM_BYTES = 8 * 1024
const HEADER_BYTES = 192

/** Returns the memory of a call before its request arrives. */
export function streamBytesOf(headers: IncomingHttpHeaders): number {
  let bytes = STREAM_BYTES
  for (const [name, value] of Object.entries(headers)) {
    for (const each of [value ?? ''].flat()) bytes += HEADER_BYTES + name.length + String(each).length
  }
  return bytes
}
