/**
 * Reads from and writes to an accepted connection that has no transport yet. No call blocks, and the bytes that a read
 * returns are valid only until the next one.
 */
import { readSync, writeSync } from 'node:fs'
import type { Handle } from '../../base/io/node-internals/handles.ts'

const READ_BYTES = 4_096
const buffer = Buffer.allocUnsafeSlow(READ_BYTES)

/** Returns the bytes that have arrived, which may be none. An error or a close is left for a later read to find. */
export function readOnce({ fd }: Handle): Buffer {
  return buffer.subarray(0, Math.max(0, read(fd, 0)))
}

/** Returns the bytes that have arrived, and whether the peer has closed the connection after them. */
export function readAll({ fd }: Handle): { bytes: Buffer; isClosed: boolean } {
  let length = 0
  let count = 1
  while (count > 0 && length < READ_BYTES) {
    count = read(fd, length)
    length += Math.max(0, count)
  }
  return { bytes: buffer.subarray(0, length), isClosed: count === 0 }
}

/** Writes a few bytes just before the connection is closed. */
export function writeLast({ fd }: Handle, bytes: Buffer): void {
  try {
    writeSync(fd, bytes)
  } catch {
    // The peer has already gone.
  }
}

/** Returns the number of bytes read, 0 if the connection is closed or broken, and -1 if nothing has arrived. */
function read(fd: number, offset: number): number {
  try {
    return readSync(fd, buffer, offset, READ_BYTES - offset, null)
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EAGAIN' ? -1 : 0
  }
}
