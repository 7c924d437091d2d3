/** Returns the memory that the arrays keep alive: the total size of their distinct `ArrayBuffer`s. */
export function backingBytes(arrays: Iterable<Uint8Array>): number {
  const buffers = new Set(Array.from(arrays, ({ buffer }) => buffer))
  return [...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0)
}

/** Returns a copy that is a view of its own 64 KiB buffer, as if other traffic had used the rest of Node's pool. */
export function pooled(bytes: Uint8Array): Buffer {
  return Buffer.alloc(64 * 1024)
    .subarray(0, bytes.length)
    .fill(bytes)
}
