/**
 * Gives bytes that are kept for long their own memory. `Buffer.from`, `allocUnsafe` and `concat` cut small buffers from a
 * pool of 64 KiB, and each of them keeps its whole pool alive. So does a view of a slab or of
 * a network frame.
 *
 * Own memory costs about 100 bytes more than a view, and above 64 bytes also 0.5 us. Use it where something begins to
 * wait or enters a cache, and not for what is sent or written within milliseconds.
 */

import { Buffer } from 'node:buffer'

/** V8 keeps an array of up to this size on its heap. Reading its `buffer` would move it out, which costs more than a copy. */
const ON_HEAP_BYTES_MAX = 64

/** Returns a copy that shares its memory with nothing. */
export function unpooledCopy(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  copy.set(bytes)
  return copy
}

/** Returns `bytes` if they fill at least half of their memory, and otherwise a copy. They must not be overwritten later. */
export function unpooled<Bytes extends Uint8Array>(bytes: Bytes): Bytes | Buffer {
  return bytes.length > ON_HEAP_BYTES_MAX && bytes.length * 2 >= bytes.buffer.byteLength ? bytes : unpooledCopy(bytes)
}
